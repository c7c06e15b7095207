"""The steps of `kube-flask deploy`: synth, check the cluster, push the images, preview, apply, wait and prune."""

import argparse
import shlex
import tempfile
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from functools import partial
from pathlib import Path

from rich.console import Console

from kube_flask.base import manifests
from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.steps import Step, run_steps
from kube_flask.commands import RESUME
from kube_flask.commands.deploy import (
    admission,
    changes,
    downgrade,
    images,
    objects,
    preflight,
    pruning,
    readiness,
)
from kube_flask.commands.deploy.objects import Object
from kube_flask.commands.deploy.refused_sessions import check as check_sessions
from kube_flask.commands.shared_options import add_build_options, build_settings
from kube_flask.installation import choice, status
from kube_flask.installation.diagnosis import Problem
from kube_flask.installation.installation import STATEFUL_SET, Installation
from kube_flask.synth.constructs import role_secrets
from kube_flask.synth.output import write
from kube_flask.synth.settings import Images, presets
from kube_flask.synth.settings import Settings as Platform
from kube_flask.synth.settings.default_file import MY_YAML, settings_files
from kube_flask.synth.settings.files import read
from kube_flask.synth.settings.ports import POOLED_PORT, PORT
from kube_flask.synth.settings.published_images import is_published, load_with_published_images
from kube_flask.synth.settings.sources import UsageError
from kube_flask.synth.toolchain import ToolchainError
from kube_flask.typed import suggesting, typed

__all__ = ["Deployment", "define", "how_to_connect", "run"]

NOTHING_APPLIED = "nothing was applied"
NAMED_ROLES = 5
NO_OPERATOR = "monitoring.coreos.com"
"""Part of kubectl's error for a kind of the Prometheus Operator that the cluster lacks."""


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Write the manifests, check the cluster, build and push the images that the registry lacks, show what will "
        "change and restart, apply, and wait until the database is ready. Running it again changes nothing."
    )
    choice.add_cluster_options(parser)
    parser.add_argument("--dry-run", action="store_true", help="only show what would be built and changed")
    parser.add_argument(
        "--no-build", action="store_true", help="do not use Docker: the registry or the nodes have the images"
    )
    parser.add_argument(
        "--out",
        type=Path,
        default=Path("dist"),
        metavar="DIR",
        help="folder for the manifests (default: dist)",
    )
    parser.add_argument(
        "--timeout", type=int, default=900, metavar="SECONDS", help="how long to wait (default: %(default)s)"
    )
    parser.add_argument("--preset", choices=sorted(presets.PRESETS), help="a preset, as for synth")
    add_build_options(parser)
    parser.set_defaults(after_interrupt=RESUME)


def run(args: argparse.Namespace) -> int:
    """Deploy, and return the exit code. Raises StepFailed and UsageError."""
    args.settings = settings_files("deploy", args.settings, args.preset)
    settings, console = build_settings(args), Console(highlight=False)
    if not args.settings and not args.preset:
        # Applying the defaults from the wrong folder would take away an installation's backups and sizes.
        raise StepFailed(f"there is no {MY_YAML} in this folder", "kube-flask init, or --settings FILE")
    for file in args.settings:
        if file.exists() and not file.is_file():
            raise UsageError(f"{file}: is not a regular file, and the settings are read more than once")
    platform = load_with_published_images(args.preset, args.settings, args.set)
    empty_files = [str(file) for file in args.settings if not read(file)]
    if platform.images.registry == Images.registry and not args.no_build:
        raise StepFailed(
            "images.registry is not set, so the nodes cannot pull the images",
            "add `images: {registry: HOST/PATH}` to your settings; if the nodes have the images, add --no-build",
        )
    logs = settings.logs / "deploy"
    installation = choice.choose_for_settings(args, platform)
    with (
        tempfile.TemporaryDirectory(prefix="kube-flask-deploy-") as scratch,
        suggesting(choice.options_for(args, installation)),
    ):
        out = Path(scratch, args.out.name) if args.dry_run else args.out
        deployment = Deployment(args, settings, platform, installation, out, empty_files)
        if not run_steps(deployment.steps(), logs, console):
            return 1
    last = f"dry run: {NOTHING_APPLIED}" if args.dry_run else how_to_connect(platform, installation)
    console.print(typed(last), markup=False, soft_wrap=True)
    return 0


@dataclass
class Deployment:
    """One run of the steps, with what the earlier ones pass to the later ones."""

    args: argparse.Namespace
    settings: Settings
    platform: Platform
    installation: Installation
    out: Path
    empty_files: list[str] = field(default_factory=list)
    generated: list[Object] = field(default_factory=list)
    wanted: list[Object] = field(default_factory=list)
    """The generated objects as they are applied."""
    unused: pruning.Plan = field(default_factory=pruning.Plan)
    node_architectures: set[str] = field(default_factory=set)

    def steps(self, *, is_final: bool = True) -> list[Step]:
        """Return the steps. A dry run ends with the preview. is_final: no later step replaces the data."""
        reading = [
            Step("synth", "manifests", self._synth),
            Step("check", "cluster", self._check),
            Step("images", "images", self._images),
            Step("changes", "changes", self._preview),
        ]
        writing = [
            Step("apply", "kubectl apply", self._apply),
            Step("wait", "rollout", partial(self.wait, is_final=is_final)),
            Step("prune", "unused objects", self._prune),
        ]
        return reading if self.args.dry_run else [*reading, *writing]

    def _synth(self, shell: Shell) -> str:
        try:
            names = write(self.platform, self.out, shell.announce)
        except (UsageError, ToolchainError) as error:
            raise StepFailed(str(error), "correct that, and run the same command again") from error
        # Only these files are applied, because other tools also write to a folder named dist.
        self.generated = [one for name in names for one in manifests.documents_in(self.out / name)]
        self.wanted = self.generated
        return f"{len(names)} files" + ("" if self.args.dry_run else f" in {self.out}")

    def _check(self, shell: Shell) -> str:
        with self._kubectl(shell, f"cannot check {self.installation.cluster}") as kubectl:
            facts = preflight.inspect(kubectl, self.platform, self.wanted)
        found = preflight.problems(facts, self.platform, self.wanted, _command("kubectl", self.installation))
        found += preflight.empty_settings(facts, self.platform, self.empty_files)
        _report_or_stop(shell, found, "the cluster is not ready for these settings")
        for note in preflight.suggestions(facts, self.platform):
            shell.announce(status.paragraph(note))
        self.wanted = preflight.applicable(facts, self.platform, self.wanted)
        nodes = preflight.eligible_nodes(facts.nodes or (), self.platform.postgres.pods)
        self.node_architectures = {node["status"]["nodeInfo"]["architecture"] for node in nodes}
        return f"Kubernetes {facts.version}" + (f", nodes for PostgreSQL: {len(nodes)}" if nodes else "")

    def _images(self, shell: Shell) -> str:
        if self.args.no_build:
            return "not checked (--no-build)"
        used = manifests.image_names(self.wanted)
        return images.ensure(
            shell, self.settings, self.platform, used, self.node_architectures, dry_run=self.args.dry_run
        )

    def _preview(self, shell: Shell) -> str:
        may_use_docker = not self.args.no_build and not is_published(self.platform)
        with self._kubectl(shell, f"the dry run failed, and {NOTHING_APPLIED}") as kubectl:
            self.unused = pruning.find(kubectl, self.platform, self.generated)
            pruning.delete(kubectl, self.unused.every, dry_run=True)
            found = self._with_deletions(changes.preview(kubectl, self.wanted))
            # This follows the push, because a policy may verify the images.
            refused = admission.check(kubectl, self.wanted, found.applied)
            older = downgrade.check(
                shell,
                self.installation.kubectl(shell, log_output=False),
                self.installation.selector(STATEFUL_SET),
                self.platform.image("postgres"),
                restarts=bool(found.restarted),
                pull_for=images.built_for(self.platform).name if may_use_docker else "",
            )
        lines = [older, *found.lines()] if older.startswith("warning") else [*found.lines(), older]
        for line in filter(None, lines):
            shell.announce(line)
        _report_or_stop(shell, refused, "the cluster would refuse some pods")
        if found.restarted:
            kubectl = self.installation.kubectl(shell, log_output=False)
            locked_out = check_sessions(kubectl, self.installation, self.platform)
            _report_or_stop(shell, locked_out, "the new settings would lock clients out")
        return str(found)

    def _with_deletions(self, found: changes.Changes) -> changes.Changes:
        here = "", self.platform.namespace
        keys = map(objects.key, self.unused.every)
        deleted = [f"{one}" + ("" if one.namespace in here else f" in {one.namespace}") for one in keys]
        return replace(found, deleted=deleted, warnings=found.warnings + self.unused.warnings(self.platform))

    def _apply(self, shell: Shell) -> str:
        with self._kubectl(shell, f"some objects were not deleted, and {NOTHING_APPLIED}") as kubectl:
            pruning.delete(kubectl, self.unused.before_apply)
        with self._kubectl(shell, "some objects were not applied") as kubectl:
            return f"{len(objects.send(kubectl, self.wanted, 'apply', '--server-side'))} objects"

    def wait(self, shell: Shell, *, is_final: bool = True) -> str:
        """Wait until the applied installation is ready. Raises StepFailed."""
        return readiness.wait(
            shell, self.installation, self.platform, self.wanted, self.args.timeout, is_final=is_final
        )

    def _prune(self, shell: Shell) -> str:
        with self._kubectl(shell, "some unused objects were not deleted") as kubectl:
            if self.unused.after_rollout and not pruning.is_current(kubectl, self.platform, self.generated):
                raise StepFailed(
                    "other settings were applied during the rollout, so no further object was deleted",
                    "deploy the settings that you want",
                )
            pruning.delete(kubectl, self.unused.after_rollout)
        return f"{len(self.unused.every)} deleted" if self.unused.every else "none"

    @contextmanager
    def _kubectl(self, shell: Shell, failure: str) -> Iterator[Kubectl]:
        """Yield a kubectl for the cluster, and report all that it says about a failure: one line per object."""
        try:
            yield Kubectl(self.installation.program, log=shell.note)
        except KubectlError as error:
            remedy = "correct that"
            if "no matches for kind" in error.stderr and NO_OPERATOR in error.stderr:
                remedy = (
                    "install the Prometheus Operator, or remove monitoring.pod_monitor and monitoring.alerts"
                )
            raise StepFailed(
                f"{failure}: {error.stderr.strip() or error.reason}",
                f"{remedy}, and run the same command again",
                has_explained=True,
            ) from error


def how_to_connect(platform: Platform, installation: Installation) -> str:
    """Return the address, the Secrets and the commands that a user needs next. It contains no password."""
    host = role_secrets.first_host(platform)
    lines = ["", f"Connect to {host}:{PORT}, or to port {POOLED_PORT} for transaction pooling."]
    secrets = role_secrets.identities(platform)
    lines += [
        f"  role {one['user']}, database {one['dbname']}: envFrom: [{{secretRef: {{name: {name}}}}}]"
        for name, one in list(secrets.items())[:NAMED_ROLES]
    ] or ["  Declare a database first, such as `databases: {app: {}}`."]
    if len(secrets) > NAMED_ROLES:
        lines.append(f"  and {len(secrets) - NAMED_ROLES} more roles, each with such a Secret")
    which = f" --namespace={installation.namespace} --name={shlex.quote(platform.name)}"
    if first := next(iter(secrets.values()), None):
        login = shlex.join([f"--database={first['dbname']}", f"--role={first['user']}"])
        lines.append(f"psql:   {_command('kube-flask psql', installation)}{which} {login}")
    lines.append(f"status: {_command('kube-flask status', installation)}{which}")
    return "\n".join(lines)


def _command(program: str, installation: Installation) -> str:
    """Return a command line with the options that select the cluster."""
    return f"{program} {shlex.join(installation.program[1:])}"


def _report_or_stop(shell: Shell, problems: list[Problem], failure: str) -> None:
    """Print the problems. Raises StepFailed with `failure` unless all of them are notes."""
    for problem in problems:
        shell.announce(status.paragraph(problem))
    if not status.is_sound(problems):
        raise StepFailed(
            f"{failure}; {NOTHING_APPLIED}",
            "correct the problems above, and run the same command again",
            has_explained=True,
        )
