"""`kube-flask report`: one redacted archive with the status, decisions, events, logs, objects and versions."""

import argparse
import io
import json
import os
import tarfile
import time
from collections.abc import Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from datetime import UTC, datetime
from pathlib import Path
from typing import BinaryIO

import yaml

from kube_flask.base.kubectl import KubectlError
from kube_flask.base.shell import StepFailed
from kube_flask.commands.report.redaction import REDACTED, Redactor, secret_values
from kube_flask.commands.report.report_contents import Part, parts, read_secrets
from kube_flask.installation import choice
from kube_flask.installation.command_line import Invocation, note
from kube_flask.installation.instances import probe_all
from kube_flask.installation.plain_text import printable
from kube_flask.installation.pods import list_pods

__all__ = ["collect", "define", "run"]

FILE_CHARACTERS = 2 << 20
"""Of a longer text, such as a log, the end is kept."""
DEADLINE_S = 300
"""No further file is begun after this time. Each call to the cluster has its own timeout."""
PROGRESS_S = 5
THREADS = 4
USERS_DATA = "Statements and their values are left out of the logs. Names of roles and databases stay."
UNKNOWN_VALUES = (
    "Some Secrets could not be read, so their values are redacted only where they look like a password."
)


class _Blocks(yaml.SafeDumper):
    """Writes the files in a ConfigMap line by line, as kubectl does."""

    def represent_scalar(self, tag: str, value: str, style: str | None = None) -> yaml.ScalarNode:
        return super().represent_scalar(tag, value, "|" if "\n" in value else style)


def define(parser: argparse.ArgumentParser) -> None:
    """Add the options."""
    parser.description = (
        "Write one archive for a bug report, with the status, the agents' decisions, events, logs, "
        f"objects and versions. Passwords, keys and tokens are redacted. {USERS_DATA} "
        "Whatever cannot be collected is listed in the archive's README.txt."
    )
    parser.add_argument(
        "--out", type=Path, metavar="FILE", help="a new file (default: kube-flask-report-DATE-TIME.tar.gz)"
    )
    choice.add_options(parser)


def run(args: argparse.Namespace) -> int:
    """Write the archive, and return the exit code."""
    if args.out == Path("-"):
        raise argparse.ArgumentError(
            None, "--out needs a file name; the archive is not written to standard output"
        )
    return _report(choice.invocation(args, changes=False), args.out)


def _report(invocation: Invocation, out: Path | None) -> int:
    name = f"kube-flask-report-{datetime.now(UTC):%Y%m%d-%H%M%S}"
    path, began = out or Path(f"{name}.tar.gz"), time.monotonic()
    try:
        descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)
    except OSError as error:
        raise StepFailed(f"cannot create {path}: {error.strerror}; choose another file with --out") from None
    try:
        with os.fdopen(descriptor, "wb") as archive:
            files, remarks = _files(invocation)
            _write(archive, name, files)
    except BaseException:
        path.unlink()
        raise
    size = f"{len(files)} files, {path.stat().st_size / 1000:.0f} kB, in {time.monotonic() - began:.0f} s"
    print(printable("\n".join([f"wrote {path} ({size})", *remarks])))
    return 0


def _files(invocation: Invocation) -> tuple[dict[str, str], list[str]]:
    """Return the redacted text of each file, and what to tell the user."""
    note(f"collecting from {invocation.installation}")
    kubectl, missing = invocation.kubectl, []
    try:
        pods, pod_objects = (
            list_pods(invocation),
            kubectl.get("pods", invocation.installation.selector())["items"],
        )
    except (StepFailed, KubectlError) as error:
        pods, pod_objects, missing = [], [], [f"the pods, and so their logs: {error}"]
    secrets, unread = read_secrets(kubectl, pod_objects)
    redactor = Redactor.of(secret_values(secrets))
    files, failed = collect(list(parts(invocation, pods, probe_all(pods), pod_objects)), redactor)
    missing += [*unread, *failed]
    remarks = [
        f"Passwords, keys and tokens are replaced by {REDACTED}.",
        *([UNKNOWN_VALUES] if unread else []),
    ]
    remarks.append(USERS_DATA)
    heading = f"kube-flask report of {invocation.installation}, {datetime.now(UTC):%Y-%m-%d %H:%M:%S} UTC"
    listed = (
        ["Not collected:", *(f"- {one}" for one in missing)] if missing else ["Everything was collected."]
    )
    readme = _as_text("\n".join([heading, "", *remarks, "", *listed]), "README.txt", redactor)
    if missing:
        remarks.insert(0, f"Not collected: {len(missing)}; README.txt in the archive says what and why.")
    return {"README.txt": readme, **files}, remarks


def collect(
    wanted: Sequence[Part], redactor: Redactor, deadline_s: float = DEADLINE_S
) -> tuple[dict[str, str], list[str]]:
    """Return the redacted text of each part that could be collected, and a message for each of the others."""
    began = shown = time.monotonic()

    def read(part: Part) -> str:
        if time.monotonic() - began > deadline_s:
            raise StepFailed(f"skipped after {deadline_s:g} s")
        return _as_text(part.collect(), part.path, redactor)

    files, failed = {}, []
    threads = ThreadPoolExecutor(THREADS)
    try:
        paths = {threads.submit(read, part): part.path for part in wanted}
        for count, done in enumerate(as_completed(paths), 1):
            if error := done.exception():
                failed.append(f"{paths[done]}: {getattr(error, 'reason', '') or error}")
            else:
                files[paths[done]] = done.result()
            if time.monotonic() - shown >= PROGRESS_S:
                shown = time.monotonic()
                note(f"{count} of {len(wanted)} files after {shown - began:.0f} s")
    finally:
        threads.shutdown(cancel_futures=True)
    return dict(sorted(files.items())), sorted(failed)


def _as_text(content: object, path: str, redactor: Redactor) -> str:
    """Redact text or parsed JSON, and format it. Text is cut only afterwards, as a cut password is not recognized."""
    if not isinstance(content, str):
        document = redactor.document(content)
        return (
            json.dumps(document, indent=2) + "\n"
            if path.endswith(".json")
            else yaml.dump(document, Dumper=_Blocks)
        )
    text = redactor.text(content)
    if len(text) > FILE_CHARACTERS:
        text = "[older lines were left out]\n" + text[-FILE_CHARACTERS:].partition("\n")[2]
    # An application's name in a log can contain escape sequences, which `cat` would send to the reader's terminal.
    lines = (
        line if line.isprintable() else "\t".join(map(printable, line.split("\t")))
        for line in text.split("\n")
    )
    return "\n".join(lines).rstrip("\n") + "\n"


def _write(archive: BinaryIO, folder: str, files: Mapping[str, str]) -> None:
    with tarfile.open(fileobj=archive, mode="w:gz") as tar:
        for path, text in files.items():
            data = text.encode()
            entry = tarfile.TarInfo(f"{folder}/{path}")
            entry.size, entry.mode, entry.mtime = len(data), 0o600, int(time.time())
            tar.addfile(entry, io.BytesIO(data))
