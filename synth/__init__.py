"""Generate Kubernetes manifests from settings with cdk8s: `python -m synth` writes them for `kubectl apply -f`."""
