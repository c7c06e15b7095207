"""Finds what the registry has under the tags that are about to be pushed, so that none gets older content."""

from collections.abc import Iterable
from dataclasses import dataclass, field

from kube_flask.base.shell import Shell, StepFailed
from kube_flask.images import contents, package_cache, registry

__all__ = ["PushedTags"]


@dataclass
class PushedTags:
    """The image references that exist in the registry, or may."""

    final: list[str] = field(default_factory=list)
    """Those with a timestamp. They are never pushed again, so that all nodes run the same packages under one."""
    known: dict[str, contents.Contents] = field(default_factory=dict)
    unknown: list[str] = field(default_factory=list)
    """Those that Docker cannot read, for example with a login that may only push."""

    def read(self, shell: Shell, references: Iterable[str]) -> None:
        """Sort the references into the fields. This replaces Docker's local images of the same names."""
        for reference in references:
            try:
                if not registry.has_image(shell, reference):
                    continue
            except StepFailed:
                self.unknown.append(reference)
                continue
            if package_cache.timestamp_of(reference):
                self.final.append(reference)
            elif found := contents.in_registry(shell, reference):
                self.known[reference] = found
            else:
                self.unknown.append(reference)

    def why_older(self, shell: Shell) -> str:
        """Return an error message if a local image is older than the registry's, or else an empty string."""
        for reference, pushed in self.known.items():
            built = contents.of_local_image(shell, reference)
            if why := contents.why_older(built, pushed) if built else "an image that Docker cannot run":
                return f"{reference} would get {why}"
        return ""
