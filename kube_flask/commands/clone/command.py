"""`kube-flask clone NAMESPACE`: deploys a copy that restores its source's backups, or restores that copy again."""

import argparse
import json
import sys
import tempfile
from contextlib import closing
from dataclasses import dataclass, replace
from pathlib import Path

from rich.console import Console

from kube_flask.base.shell import Shell, StepFailed, as_step_failure
from kube_flask.base.steps import Step, run_steps
from kube_flask.commands import RESUME
from kube_flask.commands.clone.checks import backup_section, check_source, existing_clone
from kube_flask.commands.clone.derived_settings import clone_settings, shared_secrets
from kube_flask.commands.clone.secret_copies import copy_secrets
from kube_flask.commands.deploy.command import Deployment, how_to_connect
from kube_flask.commands.shared_options import add_build_options, build_settings
from kube_flask.installation import choice
from kube_flask.installation.command_line import Invocation, note
from kube_flask.installation.ha_command import running_pods, usable
from kube_flask.installation.installation import CONFIG_MAP, PART_OF, STATEFUL_SET, Installation
from kube_flask.installation.inventory import is_ready
from kube_flask.installation.pod_program import PodProgram
from kube_flask.installation.pods import Pod, pod_of
from kube_flask.synth.settings import Images, Settings, presets
from kube_flask.synth.settings.default_file import MY_YAML, settings_files
from kube_flask.synth.settings.published_images import load_with_published_images
from kube_flask.synth.settings.value_types import DNS_LABEL
from kube_flask.typed import suggesting, typed

__all__ = ["define", "run"]

IN_POD = ("python3", "-m", "ha.commands.clone")


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Restore an installation's backups into another namespace, or refresh the clone that is there. The clone "
        "writes nothing to the backup repository, sends no alerts, and runs no subscription or pg_cron job. "
        "--namespace and the settings are those of the source."
    )
    parser.add_argument("to", type=_namespace, metavar="NAMESPACE", help="the clone's namespace")
    parser.add_argument(
        "--at",
        default="latest",
        metavar="TARGET",
        help="a time, the name of a backup or restore point, or latest (default)",
    )
    parser.add_argument("--yes", action="store_true", help="replace an existing clone's data without asking")
    choice.add_options(parser)
    parser.add_argument(
        "--no-build", action="store_true", help="do not use Docker: the registry or the nodes have the images"
    )
    parser.add_argument(
        "--timeout", type=int, default=3600, metavar="SECONDS", help="how long to wait (default: %(default)s)"
    )
    parser.add_argument("--preset", choices=sorted(presets.PRESETS), help="a preset, as for synth")
    add_build_options(parser)
    parser.set_defaults(after_interrupt=RESUME, dry_run=False)


def run(args: argparse.Namespace) -> int:
    """Make or refresh the clone, and return the exit code. Raises StepFailed, KubectlError and UsageError."""
    settings = _source_settings(args)
    source = choice.invocation(args, changes=False)
    clone = Invocation(replace(source.installation, namespace=args.to), source.shell)
    note(f"clone: {clone.installation}, from the backups of {source.installation.namespace}")
    config_map = source.kubectl.get("configmap", source.installation.named(CONFIG_MAP))
    check_source(source.installation, backup_section(config_map), settings, args.to)
    kinds = "configmaps,statefulsets,persistentvolumeclaims"
    existing = existing_clone(clone.installation, clone.kubectl.get(kinds, f"--selector={PART_OF}")["items"])
    target = _resolve(source, args.at, args.timeout)
    is_latest = target["at"] == "latest"
    data = (
        f"the latest data of {settings.namespace}"
        if is_latest
        else f"the data of {settings.namespace} as of {target['spoken']}"
    )
    if existing and not args.yes:
        _confirm(clone.installation, data)
    # A refresh keeps the first recovery target in the settings, because changing it would restart the pods.
    first = existing or target
    derived = clone_settings(settings, args.to, first["lineage"], first["at"])
    args.no_build = args.no_build or settings.images.registry == Images.registry
    tools, console = build_settings(args), Console(highlight=False)
    with (
        tempfile.TemporaryDirectory(prefix="kube-flask-clone-") as scratch,
        suggesting(choice.options_for(args, clone.installation)),
    ):
        deployment = Deployment(args, tools, derived, clone.installation, Path(scratch, "dist"))
        cloning = _Cloning(source.installation, clone.installation, settings, target, args.timeout)
        steps = cloning.refresh_steps(deployment, _awaits_data(clone)) if existing else deployment.steps()
        if not run_steps(
            [Step("secrets", "Secrets", cloning.copy_secrets), *steps], tools.logs / "clone", console
        ):
            return 1
    done = f"{args.to} has {data}"
    console.print(
        typed(f"{done}\n{how_to_connect(derived, clone.installation)}"), markup=False, soft_wrap=True
    )
    return 0


@dataclass(frozen=True)
class _Cloning:
    """The steps that a clone needs beside those of `deploy`. `target` is the result of `_resolve`."""

    source: Installation
    clone: Installation
    settings: Settings
    target: dict[str, str]
    timeout_s: int

    def refresh_steps(self, deployment: Deployment, awaits_data: bool) -> list[Step]:
        """Return the steps for an existing clone.

        The settings come first, because the backups may need a newer image. But no rollout ends without data.
        """
        restore = Step("restore", "restore", self._restore)
        clean_up = Step("old-data", "old data", self._delete_old_data)
        if awaits_data:
            return [restore, *deployment.steps(), clean_up]
        wait = Step("wait", "restored data", deployment.wait)
        return [*deployment.steps(is_final=False), restore, wait, clean_up]

    def copy_secrets(self, shell: Shell) -> str:
        """Create the clone's namespace if it is missing, and copy the Secrets."""
        source, clone = (one.kubectl(shell, log_output=False) for one in (self.source, self.clone))
        with as_step_failure(self.clone.cluster):
            # Without `cluster_scoped`, the namespace must exist, and the user may not be allowed to read it.
            namespace = "namespace", self.clone.namespace
            if self.settings.cluster_scoped and not clone.get(*namespace, "--ignore-not-found"):
                clone.run("create", *namespace)
            volume_secret = self.settings.passphrase_secret if self.settings.backup.kind == "volume" else ""
            return copy_secrets(source, clone, self.clone, shared_secrets(self.settings), volume_secret)

    def _restore(self, shell: Shell) -> str:
        self._run(shell, *IN_POD, "refresh", self.target["lineage"], self.target["at"])
        return f"started, to {self.target['spoken']}"

    def _delete_old_data(self, shell: Shell) -> str:
        self._run(shell, "ha", "restore", "--done", "--yes")
        return "deleted"

    def _run(self, shell: Shell, *program: str) -> None:
        command = _working_pod(Invocation(self.clone, shell)).command(*program)
        with closing(PodProgram(command, shell, self.timeout_s)) as running:
            shell.note(running.result())


def _source_settings(args: argparse.Namespace) -> Settings:
    args.settings = settings_files("clone", args.settings, args.preset, lambda line: None)
    if not args.settings and not args.preset:
        raise StepFailed(
            f"there is no {MY_YAML} in this folder", "--settings FILE, with the source's settings"
        )
    return load_with_published_images(args.preset, args.settings, args.set)


def _resolve(source: Invocation, at: str, timeout_s: int) -> dict[str, str]:
    """Have the source archive its WAL and check the recovery target. Return what `ha.commands.clone.resolve` does."""
    note(f"clone: checking that the backups reach {at}")
    command = _working_pod(source).command(*IN_POD, "resolve", at)

    def show_progress(line: str) -> None:
        source.shell.note(line)
        if line.startswith("waiting ") or line.endswith("..."):
            note(line)

    with closing(PodProgram(command, source.shell, timeout_s, show_progress)) as running:
        try:
            target: dict[str, str] = json.loads(running.result())
        except StepFailed as failure:
            if "No module named" not in str(failure):
                raise
            raise StepFailed("the source runs an earlier release", "kube-flask deploy") from failure
    if target["note"]:
        note(target["note"])
    return target


def _working_pod(invocation: Invocation) -> Pod:
    if not (pods := running_pods(invocation)):
        raise StepFailed(f"no PostgreSQL pod runs in {invocation.installation}", invocation.command("status"))
    return pod_of(pods[0], tuple(invocation.kubectl.command()))


def _awaits_data(clone: Invocation) -> bool:
    """Return whether all agents run and no instance is ready, as after a restore that has failed."""
    pods = clone.kubectl.get("pods", clone.installation.selector(STATEFUL_SET))["items"]
    return bool(pods) and len(usable(pods)) == len(pods) and not any(map(is_ready, pods))


def _confirm(clone: Installation, data: str) -> None:
    note(f"All data of the clone in {clone.namespace} will be replaced by {data}, and cannot be restored.")
    print(f"Type {clone.namespace} to continue: ", end="", file=sys.stderr, flush=True)
    if sys.stdin.readline().strip() != clone.namespace:
        raise StepFailed("nothing was done", "type the namespace, or add --yes")


def _namespace(text: str) -> str:
    if not DNS_LABEL.fullmatch(text):
        raise argparse.ArgumentTypeError(f"{text!r} is not a namespace's name, such as staging")
    return text
