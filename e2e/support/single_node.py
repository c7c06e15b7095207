"""Creates and deletes a single-node kind cluster with the commands of docs/how-to/install.md."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

from e2e.clients.page import sections
from e2e.support.documented import DOWN, LOCAL, UP, CommandRunner, blocks
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.images import builder
from kube_flask.kind import kind_cluster

__all__ = ["as_documented", "typist"]


@contextmanager
def as_documented(settings: Settings) -> Iterator[None]:
    """Run the page's installation commands, and its removal commands on exit.

    Raises AssertionError if a command fails, and StepFailed if kind is not available.
    """
    commands = blocks(LOCAL.read_text())
    first, own, *others = UP
    CommandRunner().run(commands[first])
    [begins, *_] = sections(LOCAL)[own]
    (settings.state / "my.yaml").write_text(begins.text)
    program = str(kind_cluster.binary(Shell(settings.logs / "one-node.log"), settings))
    by_hand = typist(settings, program, builder.loaded_tags(settings))
    for heading in (own, *others):
        by_hand.run(commands[heading])
    yield
    for heading in DOWN:
        by_hand.run(commands[heading])
    by_hand.run([f"{settings.words('down')} --yes"])


def typist(settings: Settings, program: str, tags: dict[str, str]) -> CommandRunner:
    """Return a runner that redirects the manual's commands to the kind cluster.

    It uses the image tags that are already deployed, so that applying the page's manifests changes nothing.
    """
    sets = " ".join(f"--set images.tag.{image}={tag}" for image, tag in sorted(tags.items()))
    return CommandRunner(
        environment={"KUBECONFIG": str(settings.kubeconfig)},
        folder=settings.state,
        replaced={
            "kubectl ": f"kubectl --context={settings.context} ",
            # `up` has used a client-side apply, after which "Change settings" asks for this option.
            "--server-side": "--server-side --force-conflicts",
            "minikube image load": f"{program} load docker-image --name {settings.name}",
            "127.0.0.1:30080": f"127.0.0.1:{settings.host_port}",
            "kube-flask status": f"kube-flask status --context {settings.context}",
            "kube-flask uninstall": f"kube-flask uninstall --yes --context {settings.context}",
            "kube-flask synth": f"kube-flask synth {sets}",
        },
    )
