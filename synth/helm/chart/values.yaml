# These are the only values. Everything else is a setting in my.yaml: change it there, and run
# `kube-flask synth --format helm` again.

# The registry and path to pull from, such as registry.example/db. If empty, the setting images.registry applies.
imageRegistry: ""
# The names of Secrets for a private registry, in addition to the setting images.pull_secret.
imagePullSecrets: []
