"""`kube-flask restore`: restores one table or database in a scratch pod, and loads it beside the live data.

The steps run inside the pods (ha/commands/partial_restore.py). The dump passes through this process, from one
`kubectl exec` to another. The scratch pod therefore needs no database password, and no connection that the restore test
does not have, whatever the network policies, TLS mode and pg_hba rules are.
"""

import copy
import json
import secrets
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

from rich.console import Console

from kube_flask.base.shell import Shell, StepFailed
from kube_flask.base.signals import interrupted_by_signals, signals_deferred, signals_ignored
from kube_flask.base.steps import duration
from kube_flask.base.waiting import attempts
from kube_flask.installation.command_line import Invocation
from kube_flask.installation.containers import DRAINING_STDIN
from kube_flask.installation.ha_command import running_pods
from kube_flask.installation.plain_text import printable
from kube_flask.installation.pod_program import PodProgram
from kube_flask.installation.pod_requests import Pods

__all__ = [
    "START_S",
    "TEMPLATE",
    "PartialRestore",
    "job_labels",
    "lifetime_s",
    "next_steps",
    "scratch_job",
    "why_pending",
]

HELPER = "ha.commands.partial_restore"
PYTHON = "/opt/kube-flask/bin/python3"
TEMPLATE = "restore-test"
"""The CronJob whose pod template the scratch pod uses. The network policies admit pods with its labels."""
LIFETIME_S = 24 * 3600
"""The limit for the whole restore, unless the CronJob has another."""
START_S, SHORT_S, POLL_S, REPORT_S = 600.0, 120.0, 2.0, 15.0
MB = 1 << 20
INTERRUPTED = 130


def job_labels(template: Mapping[str, Any]) -> dict[str, str]:
    """Return a pod template's labels without the one by which Argo CD would claim the Job, and then prune it."""
    labels = template["metadata"]["labels"]
    return {name: value for name, value in labels.items() if name != "app.kubernetes.io/instance"}


def lifetime_s(cron_job: Mapping[str, Any]) -> int:
    """Return the limit for a restore, which grows with the volumes. Kubernetes deletes the scratch pod after it."""
    return int(cron_job["spec"]["jobTemplate"]["spec"].get("activeDeadlineSeconds", LIFETIME_S))


def scratch_job(cron_job: Mapping[str, Any], name: str) -> dict[str, Any]:
    """Return a Job with the restore test's pod, which only waits for `kubectl exec`."""
    template = copy.deepcopy(cron_job["spec"]["jobTemplate"]["spec"]["template"])
    [own] = (one for one in template["spec"]["containers"] if one["name"] == TEMPLATE)
    own["command"] = ["sleep", str(lifetime_s(cron_job))]
    template["spec"]["terminationGracePeriodSeconds"] = 1
    limits = {"backoffLimit": 0, "activeDeadlineSeconds": lifetime_s(cron_job), "ttlSecondsAfterFinished": 0}
    return {
        "apiVersion": "batch/v1",
        "kind": "Job",
        "metadata": {"name": name, "labels": job_labels(template)},
        "spec": {**limits, "template": template},
    }


def next_steps(request: Mapping[str, str], result: Mapping[str, Any], psql: str) -> list[str]:
    """Return the lines that tell the user where the copy is, what it lacks and what to do with it."""
    new = _quoted(request["new_name"])
    if tables := result["tables"]:
        where = f"The table is now {tables[0]} in the database {_quoted(request['database'])}"
        drop = f"DROP SCHEMA {new} CASCADE;"
        cut_off = [
            "Its foreign keys to and from other tables, and its triggers, take effect when you put it back."
        ]
    else:
        where, drop, cut_off = f"The database is now {new}", f"DROP DATABASE {new};", []
    equal = "Its definitions, rows, owners and privileges equal the backup's"
    equal += ", except for what is not restored." if result["left_out"] else "."
    return [
        f"{where}, owned by {result['owner']}.",
        *([] if result["differences"] else [equal]),
        *cut_off,
        *(f"Differs from the backup: {what}" for what in result["differences"]),
        f"Next: {psql}",
        "If the original is gone, put the copy in its place:",
        *(f"  {statement}" for statement in result["put_back"]),
        *([f"Caution: {result['caution']}"] if result["caution"] else []),
        "Or delete the copy when you have what you need:",
        f"  {drop}",
        *(f"Not restored: {what}" for what in result["left_out"]),
    ]


def finished_copy(request: Mapping[str, str], psql: str) -> list[str]:
    """Return the lines about a copy whose load had finished when the command lost its result."""
    new = _quoted(request["new_name"])
    what, drop = f"the database {new}", f"DROP DATABASE {new};"
    if request["table"]:
        what, drop = (
            f"the schema {new} in the database {_quoted(request['database'])}",
            f"DROP SCHEMA {new} CASCADE;",
        )
    return [
        f"The load had finished, so {what} stays, with its rows. The result of its comparison with the backup is lost.",
        f"Next: {psql}",
        f"  use the copy, or delete it before you run the command again: {drop}",
    ]


def _quoted(name: str) -> str:
    return '"' + name.replace('"', '""') + '"'


class PartialRestore:
    """One run of the command. `request` has the fields of ha.backup.partial.request.Request, except `run`."""

    def __init__(
        self, invocation: Invocation, request: Mapping[str, Any], console: Console, log: Path
    ) -> None:
        installation = invocation.installation
        self._invocation, self._installation, self._console = invocation, installation, console
        self._request = {**request, "run": secrets.token_hex(4)}
        self._job = installation.named(f"restore-{self._request['run']}")
        self._shell = Shell(log)
        self._pods = Pods(installation, self._shell)
        self._programs: list[PodProgram] = []
        self._has_job = self._is_loading = self._may_have_copy = False
        self._began, self._lifetime_s = time.monotonic(), LIFETIME_S
        self._progress: Callable[[], str] = str

    def run(self) -> int:
        """Restore and clean up. Return the exit code.

        Raises StepFailed, and KeyboardInterrupt if no copy is left, after cleaning up.
        """
        self._say(f"Restoring in {self._installation} (log {self._shell.log})")
        try:
            try:
                with interrupted_by_signals():
                    lines = self._restore()
                self._is_loading = False
            finally:
                with signals_ignored():
                    is_clean = self._clean_up()
        except KeyboardInterrupt:
            if self._may_have_copy:
                return INTERRUPTED
            raise
        self._say("\n".join([f"finished in {duration(time.monotonic() - self._began)}", *lines]))
        return 0 if is_clean else 1

    def _restore(self) -> list[str]:
        with self._step("1/4 check the recovery target"):
            plan = json.loads(self._start(self._primary(), "plan").result())
            self._request = plan["request"]
        with self._step(f"2/4 start the scratch pod of the Job {self._job}"):
            pod = self._start_pod()
        with self._step(f"3/4 restore the backup to {plan['target']}"):
            export = self._start(pod, "export", container=TEMPLATE)
            if not (manifest := export.stdout.readline()):
                export.result()
        with self._step(f"4/4 load the copy into {self._request['new_name']}"):
            result = self._load(self._primary(), manifest, export)
        notes = [f"Note: {line}" for line in export.fallbacks]
        return [*notes, *next_steps(self._request, result, self._psql())]

    def _psql(self) -> str:
        """Return the command that opens psql where the user finishes the restore."""
        return self._invocation.command(
            "psql", *(["--database", self._request["database"]] if self._request["table"] else [])
        )

    def _load(self, primary: str, manifest: bytes, export: PodProgram) -> Any:
        self._is_loading = True
        load, sent, chunk = self._start(primary, "load"), 0, manifest
        self._progress = lambda: f"{load.last_line or 'preparing the load'} ({sent / MB:,.1f} MB sent)"
        # If the load stops reading, its own error says why.
        with suppress(BrokenPipeError):
            while chunk:
                sent += load.stdin.write(chunk)
                chunk = export.stdout.read(MB // 16)
        try:
            result = json.loads(load.result())
        except StepFailed:
            if not chunk:
                # If the archive was cut short, the export's error is the cause.
                export.result()
            raise
        return result

    def _start(
        self, pod: str, step: str, container: str = "postgres", timeout_s: float | None = None
    ) -> PodProgram:
        # A low priority, so that the step does not take CPU from the agent in the same container.
        program = "nice", "-n10", PYTHON, "-m", HELPER, step, json.dumps(self._request)
        stdin, draining = (["--stdin"], DRAINING_STDIN) if step == "load" else ([], ())
        kubectl = self._installation.kubectl(self._shell, log_output=False)
        command = kubectl.command("exec", *stdin, pod, f"--container={container}", "--", *draining, *program)
        # An interrupt between the fork and the append would leave a process that the cleanup does not know.
        with signals_deferred():
            started = PodProgram(command, self._shell, timeout_s or self._lifetime_s)
            self._programs.append(started)
        self._progress = lambda: started.last_line
        return started

    def _primary(self) -> str:
        why = "no PostgreSQL pod is running"
        for pod in running_pods(self._invocation, ["postgres"]):
            try:
                return self._start(pod["metadata"]["name"], "primary", timeout_s=SHORT_S).result()
            except StepFailed as failure:
                why = str(failure)
        raise StepFailed(why)

    def _start_pod(self) -> str:
        name = self._installation.named(TEMPLATE)
        if (cron_job := self._pods.get("cronjob", name)) is None:
            raise StepFailed(
                f"the CronJob {name}, whose pod template is needed, is missing", "kube-flask deploy"
            )
        self._has_job, self._lifetime_s = True, lifetime_s(cron_job)
        self._pods.kubectl("create", "--filename=-", payload=scratch_job(cron_job, self._job))
        why = "the Job has created no pod"
        self._progress = lambda: why
        for _ in attempts(START_S, POLL_S):
            listed = self._pods.kubectl("get", "pods", f"--selector=job-name={self._job}", "--output=json")
            for pod in json.loads(listed)["items"]:
                if pod["status"].get("phase") == "Running":
                    return str(pod["metadata"]["name"])
                why = why_pending(pod["status"])
        raise StepFailed(
            f"the scratch pod did not start in {START_S / 60:.0f} min: {why}",
            f"kubectl -n {self._installation.namespace} get events",
        )

    def _clean_up(self) -> bool:
        """Delete the scratch pod and a half-loaded copy. Return whether both are gone."""
        for program in self._programs:
            program.close()
        problems = []
        if self._has_job:
            try:
                self._pods.kubectl("delete", "job", self._job, "--ignore-not-found", "--wait=false")
            except StepFailed as failure:
                problems.append(f"delete the Job {self._job}, or Kubernetes does so within a day: {failure}")
        if self._is_loading and (why := self._discard()):
            role = f"kube_flask.restore.{self._request['run']}"
            problems.append(f"drop the role {role} and what it owns, the unfinished copy: {why}")
        for problem in problems:
            self._say(f"The cleanup failed; {problem}")
        return not problems

    def _discard(self) -> str:
        """Drop a half-loaded copy, if need be after a failover, and say what is left. Return why that failed, or ""."""
        why, self._may_have_copy = "", True
        self._say("ending the load")
        for _ in attempts(SHORT_S, POLL_S):
            try:
                answer = self._start(self._primary(), "discard", timeout_s=SHORT_S).result()
            except StepFailed as failure:
                why = str(failure)
            else:
                self._report_copy(answer)
                return ""
        return why

    def _report_copy(self, answer: str) -> None:
        self._may_have_copy = json.loads(answer)["exists"]
        lines = finished_copy(self._request, self._psql())
        self._say("\n".join(lines) if self._may_have_copy else "Nothing of the copy is left.")

    @contextmanager
    def _step(self, title: str) -> Iterator[None]:
        """Print a step's title, and then its progress at intervals."""
        done, self._progress = threading.Event(), str

        def report() -> None:
            while not done.wait(REPORT_S):
                self._say(f"    {duration(time.monotonic() - self._began)}: {self._progress() or 'working'}")

        self._say(f"{title} (at {duration(time.monotonic() - self._began)})")
        threading.Thread(target=report, daemon=True).start()
        try:
            yield
        finally:
            done.set()

    def _say(self, text: str) -> None:
        self._console.print(printable(text), markup=False, emoji=False, soft_wrap=True)


def why_pending(status: Mapping[str, Any]) -> str:
    """Return why a pod with this status has not started."""
    waiting = [one["state"].get("waiting", {}) for one in status.get("containerStatuses", ())]
    reasons = (one.get("message") or one.get("reason") for one in (*waiting, *status.get("conditions", ())))
    return str(next(filter(None, reasons), status.get("phase", "Pending")))
