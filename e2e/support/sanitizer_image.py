"""Build an image whose pgpool is compiled with AddressSanitizer and UndefinedBehaviorSanitizer."""

from collections.abc import Iterator
from contextlib import contextmanager

from kube_flask.base import docker
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.images import packages
from kube_flask.offline import base, sources, wheels


@contextmanager
def sanitizer_image(shell: Shell, settings: Settings, target: str) -> Iterator[str]:
    """Build this Dockerfile target, yield the image's name, and remove the name afterwards. Raises StepFailed."""
    # The tag is a hash of the sources, because kind nodes do not reload an image whose name they already have.
    base_image = base.name(sources.choose(settings))
    tag = packages.key(settings, target, ("Dockerfile", "ha"), docker.image_id(shell, base_image) or "")
    image = f"kube-flask/{target}:sanitize-{tag}"
    wheels.ensure(shell, settings)
    arguments = {"BASE": base_image, "SANITIZE": "1"} | packages.build_args(settings, target)
    docker.build(shell, settings.root, image, target=target, args=arguments)
    try:
        yield image
    finally:
        # Keep the layers, so that the next test does not compile pgpool again.
        shell.try_output(["docker", "image", "rm", "--no-prune", image])
