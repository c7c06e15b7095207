"""The cdk8s constructs that turn settings into Kubernetes objects."""
