"""What the agents do to pods through the Kubernetes API: the order of a rollout, and marks on pods that are down."""
