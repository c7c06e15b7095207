"""`kube-flask synth --format helm`: the manifests as a Helm chart."""
