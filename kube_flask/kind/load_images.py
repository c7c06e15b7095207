"""Loads the kube-flask images into the kind nodes, after building those whose sources changed."""

import json
from collections.abc import Mapping, Sequence

from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.images import builder
from kube_flask.kind import kind_cluster
from kube_flask.offline.sources import Source

BUILD_ATTEMPTS = 3


def ensure(shell: Shell, settings: Settings, source: Source) -> str:
    """Build the images of the current sources, load them into every workload node, and record their tags.

    Raises:
        StepFailed: a build or a load failed, or the sources changed during every build.

    """
    tags, built = build(shell, settings, source)
    loaded = load(shell, settings, list(_references(tags).values()))
    builder.loaded_tags_file(settings).write(json.dumps(tags))
    return f"{len(built)} built, {loaded} loaded" if built or loaded else "nothing changed"


def build(shell: Shell, settings: Settings, source: Source) -> tuple[dict[str, str], list[str]]:
    """Build the missing images of the current sources. Return the tag of every image, and the references built.

    Raises:
        StepFailed: a build failed, or the sources changed during every build.

    """
    for _ in range(BUILD_ATTEMPTS):
        tags = builder.tags(shell, settings, source)
        built = builder.build(shell, settings, source, _references(tags))
        if not built or builder.tags(shell, settings, source) == tags:
            return tags, built
        # Build again, because the images may contain newer files than their content-hash tags claim.
        shell.say("the sources changed during the build; rebuilding")
        shell.run(["docker", "image", "rm", "--force", *built])
    raise StepFailed("the sources changed during every build", "stop editing them and run this again")


def _references(tags: Mapping[str, str]) -> dict[str, str]:
    return {target: f"kube-flask/{target}:{tag}" for target, tag in tags.items()}


def missing_images(wanted: list[str], present: Mapping[str, str]) -> dict[str, list[str]]:
    """Return image → nodes that lack it, given each node's image list with one name per line."""
    lists = {node: set(names.split()) for node, names in present.items()}
    missing = {image: [n for n in lists if f"docker.io/{image}" not in lists[n]] for image in wanted}
    return {image: nodes for image, nodes in missing.items() if nodes}


def load(shell: Shell, settings: Settings, images: list[str], into: Sequence[str] = ()) -> int:
    """Load images into the nodes that lack them, by default the workload nodes, and return the number of images loaded.

    Raises:
        StepFailed: the load failed.

    """
    list_images = ["ctr", "--namespace", "k8s.io", "images", "ls", "--quiet"]
    present = {
        node: shell.require_output(["docker", "exec", node, *list_images])
        for node in into or settings.workload_nodes
    }
    missing = missing_images(images, present)
    if not missing:
        return 0
    nodes = sorted({node for nodes in missing.values() for node in nodes})
    shell.say(f"loading {len(missing)} images into {len(nodes)} nodes")
    archive = settings.cache / "images.tar"
    shell.run(["docker", "save", "--output", archive, *missing])
    kind = kind_cluster.binary(shell, settings)
    shell.run([kind, "load", "image-archive", archive, "--name", settings.name, "--nodes", ",".join(nodes)])
    archive.unlink()
    return len(missing)
