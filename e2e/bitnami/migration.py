"""One migration: the old release, its application, and the commands of migration/steps.md."""

from __future__ import annotations

import json
import os
import subprocess
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass, field
from itertools import pairwise
from pathlib import Path
from typing import Any

import pytest
import yaml

from e2e.applications.old_chart import merged
from e2e.bitnami.application import Application, Attempt
from e2e.bitnami.old_release import RELEASE, OldRelease
from e2e.bitnami.watcher import OLD_PGPOOL, Watcher, watching
from e2e.clients.page import sections
from e2e.support.documented import TAIL, TIMEOUT_S, CommandRunner
from e2e.support.other_deployment import OtherDeployment
from kube_flask.base.settings import Settings

__all__ = ["KEEP", "Migration"]

KEEP = "KEEP_INSTALLATION"
SCHEMA = (
    "CREATE TABLE writes (id bigserial PRIMARY KEY, token text NOT NULL UNIQUE)",
    "CREATE TABLE orders (id serial PRIMARY KEY, item text NOT NULL)",
    "INSERT INTO orders (item) SELECT md5(n::text) FROM generate_series(1, 100000) n",
)
SMALL = {name: {"resources": {"cpu": "100m"}} for name in ("postgres", "pgpool")}
"""With the default requests, two runs would not fit on the nodes."""


@dataclass
class Migration:
    """Types the commands in `folder`, and collects the result."""

    settings: Settings
    old: OldRelease
    folder: Path
    helm: Path
    tags: dict[str, str]
    """The tags of kube-flask's images on the nodes."""
    stack: ExitStack
    result: dict[str, Any] = field(default_factory=dict)
    steps: dict[str, tuple[float, float]] = field(default_factory=dict)
    application: Application = field(init=False)
    watcher: Watcher = field(init=False)

    @property
    def work(self) -> Path:
        """The user's folder. It can be a chart, whose files Helm stores, so the logs are outside it."""
        return self.folder / "work"

    @property
    def database(self) -> str:
        """The name of the application's role and database in kube-flask."""
        return "app" if self.old.user == "postgres" else self.old.user

    def run(self, script: str, *, exits: int = 0) -> str:
        """Run commands as the user, assert their exit code, and return their output."""
        surroundings = CommandRunner({"KUBECONFIG": str(self.settings.kubeconfig)}).surroundings()
        surroundings["PATH"] = f"{self.helm.parent}{os.pathsep}{surroundings['PATH']}"
        surroundings["PS4"] = r"+ \t "
        transcript = self.folder / "commands.log"
        with transcript.open("ab") as file:
            start = file.tell()
            done = subprocess.run(
                ["bash", "-exc", script],
                cwd=self.work,
                env=surroundings,
                stdin=subprocess.DEVNULL,
                stdout=file,
                stderr=file,
                timeout=TIMEOUT_S,
                check=False,
            )
        output = transcript.read_bytes()[start:].decode()
        assert done.returncode == exits, f"exit code {done.returncode}: {output[-TAIL:]}"
        return output

    def install(self, way: str, *statements: str, fails_over: bool = False) -> None:
        """Install the old chart, fill its database, start the application, and run `kube-flask import`."""
        self.work.mkdir()
        chart, version = self.old.write_files(self.work)
        self.result |= {"chart": version, "way": way}
        where = f"--namespace {self.old.namespace}"
        self.run(
            f"helm install {RELEASE} {chart} {where} --create-namespace -f values.yaml --wait --timeout 10m"
        )
        self.old.wait_started()
        if fails_over:
            self.old.fail_over()
        self.old.sql(f"SET ROLE {self.old.user}", *SCHEMA, *statements)
        self.result["postgresql"] = self.old.sql("SHOW server_version")
        self.application = Application(self.old, f"kube-flask/postgres:{self.tags['postgres']}")
        self.watcher = self.stack.enter_context(watching(self.old, self.folder))
        self.application.start(self.old.user, self.old.user)
        _stop_after("install")
        alone = "" if self.old.is_dependency else f"--chart {chart}"
        self.run(f"kube-flask import values.yaml --release {RELEASE} {where} --way {way} {alone}")
        file, images = self.work / "my.yaml", {"images": {"tag": self.tags}}
        file.write_text(yaml.safe_dump(merged(yaml.safe_load(file.read_text()), SMALL | images)))
        _stop_after("import")

    def blocks(self, heading: str) -> list[str]:
        """Return the commands under the heading of steps.md that starts with this text."""
        page = sections(self.work / "migration" / "steps.md")
        [blocks] = [blocks for title, blocks in page.items() if title.startswith(heading)]
        return [block.text for block in blocks if block.language == "sh"]

    @contextmanager
    def step(self, name: str) -> Iterator[None]:
        """Attribute the application's attempts to a step, which ends when the application writes steadily."""
        began = time.time()
        try:
            yield
            self.application.wait_steady()
        finally:
            self.steps[name] = began, time.time()
        _stop_after(name)

    def follow(self, heading: str, *, exits: int = 0) -> str:
        """Type a step's commands. Between the two blocks of step 2, the application gets its new user."""
        *first, last = self.blocks(heading)
        for block in first:
            self.run(block)
            if heading == "2":
                self.application.start(self.database, self.database)
        return self.run(last, exits=exits)

    def status(self) -> Any:
        """Return the status of the move."""
        return json.loads(
            self.old("exec", "postgres-0", "--container=postgres", "--", "ha", "move", "--json")
        )

    def new_sql(self, query: str) -> str:
        """Run a query in the application's new database, as the superuser."""
        new = OtherDeployment(self.settings, self.old.kubectl, self.work, self.old.namespace)
        return new.psql(new.healthy_primary(), query, self.database)

    def assert_nothing_lost(self, side: str) -> None:
        """Assert that the `old` or the `new` database has every acknowledged row."""
        acknowledged = self.application.acknowledged()
        sql = {"old": self.old.sql, "new": self.new_sql}[side]
        lost = acknowledged - set(sql("SELECT token FROM writes").split())
        self.result |= {"acknowledged": len(acknowledged), "lost": len(lost)}
        assert acknowledged
        assert not lost

    def assert_old_instances_undisturbed(self, since: float) -> None:
        """Assert that one instance has been the only primary, and that no container has restarted."""
        assert self.watcher.sampled(time.time() - 10) == self.old.pods
        assert self.watcher.primaries(since) == [self.old.primary()]
        assert [container for container, seen in self.watcher.containers.items() if seen > since] == []

    def assert_no_login_failed(self, *steps: str) -> None:
        """Assert that only the old pgpool has failed logins in these steps."""
        figures = self.figures()
        errors = [error for step in steps for error in figures[step]["errors"]]
        assert [one for one in errors if one["stage"] == "login" and one["reached"] != OLD_PGPOOL] == []

    def figures(self) -> dict[str, Any]:
        """Return what the application saw in each step."""
        attempts = self.application.attempts()
        return {name: self._figures(attempts, *times) for name, times in self.steps.items()}

    def _figures(self, attempts: list[Attempt], began: float, ended: float) -> dict[str, Any]:
        during = [one for one in attempts if began < one.ended <= ended]
        acknowledged = [one for one in during if not one.error]
        waits = [one.ended - one.began for one in during]
        for client in {one.client for one in during}:
            times = sorted(one.ended for one in acknowledged if one.client == client)
            waits += [later - earlier for earlier, later in pairwise([began, *times])]
        return {
            "took_s": round(ended - began),
            "downtime_s": round(max(waits, default=0), 1),
            "writes": Counter(self.watcher.reached(one) for one in acknowledged),
            "errors": [self._error(one) for one in during if one.error],
        }

    def _error(self, attempt: Attempt) -> dict[str, Any]:
        return {
            "at": f"{time.strftime('%H:%M:%S', time.gmtime(attempt.began))}.{int(attempt.began % 1 * 10)}",
            "after_s": round(attempt.ended - attempt.began, 1),
            "client": attempt.client,
            "stage": attempt.stage,
            "reached": self.watcher.reached(attempt),
            "error": attempt.error,
        }

    def save(self) -> None:
        """Write result.json and the pods' logs."""
        if self.steps:
            self.result |= {"primaries": self.watcher.primaries(), "steps": self.figures()}
        (self.folder / "result.json").write_text(json.dumps(self.result, indent=1))
        for pod in self.old("get", "pods", "--output=jsonpath={.items[*].metadata.name}").split():
            with suppress(subprocess.SubprocessError):
                (self.folder / f"{pod}.log").write_text(
                    self.old("logs", pod, "--all-containers", "--timestamps")
                )


def _stop_after(step: str) -> None:
    if os.environ.get(KEEP) == step:
        pytest.exit(f"stopped after {step}", 0)
