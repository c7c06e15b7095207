"""Create, check and delete the local kind cluster."""
