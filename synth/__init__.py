"""Settings in, Kubernetes manifests out: `python -m synth` writes everything `kubectl apply -f` needs."""

import sys

from synth.aliases import AliasFinder

sys.meta_path.append(AliasFinder())
