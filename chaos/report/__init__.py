"""Reports on recorded runs: statistics, timeline charts and result pages."""
