"""The released import path of `synth.typed`."""

from kube_flask.synth.typed import typed

__all__ = ["typed"]
