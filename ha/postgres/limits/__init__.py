"""Keep queries from exhausting an instance's memory, CPU and disk, or from delaying its replay."""
