"""Run chaos experiments against the platform on Google Kubernetes Engine."""
