"""The released import path of `synth.typed`."""

from synth.typed import typed

__all__ = ["typed"]
