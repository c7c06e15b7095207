"""The steps of a bring-up, in order."""

from cluster import deploy, docker, manifests, tools
from cluster.images import builder
from cluster.kind import kind_cluster
from cluster.offline import base
from cluster.offline.sources import Source
from cluster.settings import Settings
from cluster.steps import Step


def steps(settings: Settings, source: Source) -> list[Step]:
    """Return the steps from a bare machine to a todo that is read back; all after `node` know nothing of the source."""
    return [
        Step("tools", "tools", lambda sh: tools.ensure(sh, settings, building=source.kind == "build")),
        Step("engine", "docker engine", lambda sh: docker.ensure(sh, settings)),
        Step(
            "base",
            f"base image ({source.kind}: {source.reason})",
            lambda sh: base.ensure(sh, settings, source),
        ),
        Step("node", "node image", lambda sh: kind_cluster.ensure_image(sh, settings, source)),
        Step("cluster", "kind cluster", lambda sh: kind_cluster.ensure(sh, settings, source)),
        Step("images", "our images", lambda sh: builder.ensure(sh, settings, source)),
        Step(
            "synth",
            "manifests",
            lambda sh: manifests.ensure(sh, settings, builder.loaded_tags(settings)),
        ),
        Step("apply", "kubectl apply", lambda sh: deploy.apply(sh, settings)),
        Step("todo", "the application", lambda sh: deploy.wait(sh, settings)),
    ]
