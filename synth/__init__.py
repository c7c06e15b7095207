"""Generate Kubernetes manifests from settings with cdk8s: `python -m synth` writes them for `kubectl apply -f`."""

import sys

from synth.aliases import AliasFinder

sys.meta_path.append(AliasFinder())
