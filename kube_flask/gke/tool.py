"""Runs gcloud and kubectl command lines with progress reports and retries, and logs their output."""

import os
import re
import shlex
import shutil
import subprocess
import time
from itertools import takewhile
from pathlib import Path
from subprocess import DEVNULL, PIPE

from kube_flask.base import paths
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.steps import duration, relevant_tail
from kube_flask.gke.settings import GkeSettings

QUERY_TIMEOUT_S = 120
CHANGE_TIMEOUT_S = 45 * 60
"""Timeout for a command that changes something. Creating or deleting a regional cluster often takes 5 to 10 minutes."""
SHOW_EVERY_S = 15.0
ATTEMPTS = 6
PAUSE_S = 10.0
"""Six attempts, 10 s apart: a new service account takes up to about a minute to propagate."""
NOT_PROPAGATED = re.compile(
    r"SERVICE_DISABLED|API has not been used in project|should enable service:|[Ss]ervice account .*does not exist",
    re.DOTALL,
)
"""Matches gcloud's errors for a new resource or a newly enabled API that has not propagated yet."""
PROGRAMS = {
    "gcloud": "install the Google Cloud CLI (cloud.google.com/sdk/docs/install), then gcloud auth login",
    "gke-gcloud-auth-plugin": "gcloud components install gke-gcloud-auth-plugin",
}
"""Maps each required program to its installation instructions."""


def found() -> str:
    """Check that the required programs are on PATH. Raises StepFailed."""
    for program, advice in PROGRAMS.items():
        if shutil.which(program) is None:
            raise StepFailed(f"{program} is not on PATH", advice)
    return "all installed"


def named(command: str) -> str:
    """Abbreviate a command for messages, such as `gcloud container clusters create kube-flask`."""
    program, *rest = [word for word in shlex.split(command) if not re.match(r"env$|[A-Z_]+=", word)]
    while rest and rest[0].startswith("--"):
        rest.pop(0)
    return " ".join([Path(program).name, *takewhile(lambda word: not word.startswith("--"), rest[:4])])


def change(shell: Shell, command: str, settings: GkeSettings) -> None:
    """Run a command that changes something, with a long timeout. Raises StepFailed with its error output."""
    shell.say(named(command))
    output(shell, command, settings, timeout_s=CHANGE_TIMEOUT_S)


def output(
    shell: Shell,
    command: str,
    settings: GkeSettings,
    *,
    retry: bool = True,
    timeout_s: float = QUERY_TIMEOUT_S,
) -> str:
    """Run a command and return its stdout. Raises StepFailed with its error output.

    With `retry`, the command is repeated while it fails because a recent change has not propagated yet.
    """
    attempts = ATTEMPTS if retry else 1
    while True:
        code, out, err = _once(shell, command, paths.IMPORT_ROOT, timeout_s)
        if code == 0:
            return out
        attempts -= 1
        if not attempts or not NOT_PROPAGATED.search(err or out):
            raise StepFailed("\n".join([f"{named(command)} failed:", *relevant_tail(err or out)]))
        shell.say(f"a recent change has not propagated yet; retrying in {PAUSE_S:.0f} s")
        time.sleep(PAUSE_S)


def _once(shell: Shell, command: str, root: Path, timeout_s: float) -> tuple[int, str, str]:
    """Run a command and return its exit code, stdout and stderr. Raises StepFailed if it cannot start or times out."""
    shell.note(f"$ {command}")
    words, started = shlex.split(command), time.monotonic()
    # There is no terminal to answer a gcloud prompt, so a prompt would hang.
    environment = os.environ | {"CLOUDSDK_CORE_DISABLE_PROMPTS": "1"}
    try:
        process = subprocess.Popen(
            [*shell.prefix, *words], cwd=root, env=environment, stdin=DEVNULL, stdout=PIPE, stderr=PIPE
        )
    except OSError as error:
        raise StepFailed(f"{words[0]} could not be started: {error}", PROGRAMS.get(words[0], "")) from error
    with process:
        try:
            while True:
                try:
                    out, err = (
                        it.decode(errors="replace") for it in process.communicate(timeout=SHOW_EVERY_S)
                    )
                    break
                except subprocess.TimeoutExpired as running:
                    ran, newest = time.monotonic() - started, (running.stdout or b"").splitlines()[-1:]
                    last_line = b"".join(newest).decode(errors="replace").strip()[:120]
                    shell.say(
                        ": ".join(filter(None, (f"{named(command)} has run for {duration(ran)}", last_line)))
                    )
                    if ran > timeout_s:
                        raise StepFailed(
                            f"{named(command)} timed out after {duration(timeout_s)}"
                        ) from running
        finally:
            process.kill()
    shell.note((out + err).rstrip("\n"))
    return process.returncode, out, err
