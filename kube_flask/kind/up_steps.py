"""The steps of `kube-flask up` on kind, in order."""

from kube_flask.base import docker, manifests, tools
from kube_flask.base.settings import Settings
from kube_flask.base.steps import Step
from kube_flask.images import builder
from kube_flask.installation import up_readiness
from kube_flask.kind import apply, kind_cluster, load_images
from kube_flask.offline import base, parallel
from kube_flask.offline.sources import Source

STEP_NAMES = ("tools", "engine", "base", "node", "cluster", "images", "synth", "apply", "todo")
"""The step names for `--help`, which must list them without deciding whether images are pulled or built."""


def early_jobs(settings: Settings, source: Source) -> dict[str, parallel.Job]:
    """Return the builds of later steps that can run while the node image is built, except those after `--until`."""
    jobs: dict[str, parallel.Job] = {
        "cluster": lambda sh: kind_cluster.binary(sh, settings),
        "images": lambda sh: load_images.build(sh, settings, source),
    }
    skipped = STEP_NAMES[STEP_NAMES.index(settings.until) + 1 :] if settings.until in STEP_NAMES else ()
    return {step: job for step, job in jobs.items() if step not in skipped}


def steps(settings: Settings, source: Source) -> list[Step]:
    """Return the steps that lead from a bare machine to a working todo application."""
    meanwhile = early_jobs(settings, source)
    return [
        Step("tools", "tools", lambda sh: tools.ensure(sh, settings, building=source.kind == "build")),
        Step("engine", "Docker engine", lambda sh: docker.ensure(sh, settings)),
        Step(
            "base",
            f"base image ({source.kind}: {source.reason})",
            lambda sh: base.ensure(sh, settings, source),
        ),
        Step("node", "node image", lambda sh: kind_cluster.ensure_image(sh, settings, source, meanwhile)),
        Step("cluster", "kind cluster", lambda sh: kind_cluster.ensure(sh, settings, source)),
        Step("images", "kube-flask images", lambda sh: load_images.ensure(sh, settings, source)),
        Step(
            "synth",
            "manifests",
            lambda sh: manifests.ensure(sh, settings, builder.loaded_tags(settings)),
        ),
        Step("apply", "kubectl apply", lambda sh: apply.apply(sh, settings)),
        Step("todo", "readiness check", lambda sh: up_readiness.wait(sh, settings)),
    ]
