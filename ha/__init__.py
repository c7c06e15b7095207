"""Code that runs in the postgres and pgpool images: the instance agent, the pooler agent and the `ha` command."""
