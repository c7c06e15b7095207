"""A PostgreSQL 15 laid out as Bitnami's chart does it, an application on it, and a deployment to move them to."""

from __future__ import annotations

import hashlib
import json
import subprocess
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

import yaml

from e2e.clients.declared import typist
from e2e.clients.page import sections
from e2e.support.documented import APPLY_STEPS, ROOT
from e2e.support.kubectl import Kubectl
from e2e.support.other_deployment import SMALL
from e2e.support.waiting import eventually
from kube_flask.base import docker
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.images import builder
from kube_flask.installation.containers import LOCAL_PSQL
from kube_flask.kind import load_images

__all__ = ["NAMESPACE", "PAGE", "WEB", "Migration"]

PAGE = sections(ROOT / "docs" / "how-to" / "move.md")
CLIENTS = ROOT / "e2e" / "clients"
NAMESPACE, WEB = "kube-flask-move", "kube-flask-move-web"
OLD = "old-postgresql-ha-postgresql-0"
SHOP_PASSWORD = 'shop\'s "old" one'
REPORTER = "CREATE ROLE report LOGIN PASSWORD 'of the reporter'"
PREPARE = "1. Prepare the source"
APPLYING = "2. Declare the databases, the roles and the source", "7. Clean up"
"""The sections that say "apply" before their commands."""
SETTINGS = (f"namespace={NAMESPACE}", "cluster_scoped=false", "backup.kind=volume")
OPTIONS = (*SMALL, *(f"--set={one}" for one in SETTINGS), "--allow-failpoints")
SQL_S = 1800
START_STANDBY = f"""
pg_basebackup --host={OLD}.old-postgresql-ha-postgresql-headless --username=postgres --pgdata="$PGDATA" \\
  --checkpoint=fast --write-recovery-conf
exec postgres -c wal_level=logical -c listen_addresses='*' -c unix_socket_directories=/tmp
"""


def _source_image(settings: Settings, base: str) -> str:
    folder, shell = CLIENTS / "move", Shell(settings.logs / "move-image.log")
    digest = hashlib.sha256(base.encode() + (folder / "Dockerfile").read_bytes()).hexdigest()
    name = f"kube-flask/move-source:{digest[:12]}"
    if not docker.image_id(shell, name):
        docker.build(shell, folder, name, target="source", args={"BASE": base})
    load_images.load(shell, settings, [name])
    return name


@dataclass(frozen=True)
class Migration:
    """Both sides of a move. `folder` holds my.yaml and the manifests."""

    settings: Settings
    kubectl: Kubectl
    folder: Path

    def here(self, *arguments: str) -> str:
        """Run kubectl in the target's namespace."""
        return self.kubectl(f"--namespace={NAMESPACE}", *arguments)

    def there(self, *arguments: str) -> str:
        """Run kubectl in the source's namespace."""
        return self.kubectl(f"--namespace={WEB}", *arguments)

    def deploy_source(self) -> None:
        """Start the source with the manual's parameters and the application's data, and the application on it."""
        tags = builder.loaded_tags(self.settings)
        image = _source_image(self.settings, f"kube-flask/postgres:{tags['postgres']}")
        text = (CLIENTS / "bitnami.yaml").read_text().replace("namespace: web", f"namespace: {WEB}")
        text = text.replace("IMAGE", image).replace("exec postgres ", "exec postgres -c wal_level=logical ")
        *chart, application = yaml.safe_load_all(text)
        host = f"old-postgresql-ha-postgresql-headless.{WEB}"
        variables = {"PGHOST": host, "PGUSER": "shop", "PGPASSWORD": SHOP_PASSWORD, "PGDATABASE": "shop"}
        program = ["python3", "-c", (CLIENTS / "move" / "shop.py").read_text()]
        application["spec"]["template"]["spec"]["containers"][0].update(
            image=f"kube-flask/todo:{tags['todo']}",
            command=program,
            env=[{"name": name, "value": value} for name, value in variables.items()],
        )
        # Without a request, the source gets almost no CPU on a busy node.
        chart[-1]["spec"]["containers"][0]["resources"] = {"requests": {"cpu": "200m"}}
        probe = {
            "exec": {"command": ["pg_isready", "--host=127.0.0.1"]},
            "periodSeconds": 1,
            "timeoutSeconds": 5,
        }
        chart[-1]["spec"]["containers"][0]["readinessProbe"] = probe
        self._apply(chart)
        self.there("wait", "--for=condition=Ready", f"pod/{OLD}", "--timeout=50s")
        lines = (line.split(" = ") for line in PAGE[PREPARE][0].text.splitlines())
        parameters = [f"ALTER SYSTEM SET {name} = '{value}'" for name, value in lines]
        self.source_sql(*parameters, "SELECT pg_reload_conf()", REPORTER)
        self.source_sql("CREATE EXTENSION pg_trgm")
        self._apply([application])
        self.there("rollout", "status", "deployment/shop")
        eventually(
            lambda: self.there("exec", "deployment/shop", "--", *program, "set-up"), lambda _: True, within=60
        )
        self.source_sql("GRANT SELECT ON orders TO report")

    def fail_over_source(self) -> None:
        """Give the source a synchronous standby, kill its primary, and promote the standby."""
        allow = 'echo "host replication all all scram-sha-256" >> "$PGDATA/pg_hba.conf"; pg_ctl reload'
        self.inside(WEB, OLD, "sh", "-c", allow)
        primary, name = self.kubectl.get("pod", OLD, f"--namespace={WEB}"), f"{OLD[:-1]}1"
        primary["spec"]["containers"][0]["command"][-1] = START_STANDBY
        metadata = {"name": name, "labels": primary["metadata"]["labels"]}
        spec = primary["spec"] | {"hostname": name}
        self._apply([{"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}])
        self.there("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=50s")
        self.source_sql("ALTER SYSTEM SET synchronous_standby_names = walreceiver", "SELECT pg_reload_conf()")
        in_sync = "SELECT FROM pg_stat_replication WHERE sync_state = 'sync' AND flush_lsn >= sent_lsn"
        eventually(lambda: self.source_sql(f"SELECT EXISTS ({in_sync})"), "t".__eq__, within=60)
        self.there("delete", "pod", OLD)
        self.source_sql("SELECT pg_promote()")

    def _apply(self, objects: list[Any]) -> None:
        (self.folder / "source.yaml").write_text(yaml.safe_dump_all(objects))
        self.there("apply", f"--filename={self.folder}/source.yaml")

    def follow(self, heading: str, **more: Any) -> str:
        """Do what a section of the manual says, and return the output. `more` is added to my.yaml."""
        runner = typist(self.settings, self.folder)
        replaced = {
            "-n kube-flask": f"-n {NAMESPACE}",
            # With --inject, another container is the default one.
            "exec postgres-0 --": "exec postgres-0 -c postgres --",
            "kube-flask move": f"kube-flask move --context {self.settings.context} --namespace {NAMESPACE}",
            "-n web": f"-n {WEB}",
            "pgpool-rw.kube-flask": f"pgpool-rw.{NAMESPACE}",
            **runner.replaced,
            f"--preset {self.settings.preset}": " ".join(OPTIONS),
            # Manifests with failpoints must not be in a folder named dist.
            f"{self.folder}/dist": f"{self.folder}/manifests",
        }
        output = ""
        for block in PAGE[heading]:
            if block.language == "yaml":
                self.write_settings(yaml.safe_load(block.text.replace(".web", f".{WEB}")) | more)
            elif block.language == "sql":
                output += self.source_sql(*block.text.splitlines(), database="postgres")
            elif block.language == "sh":
                script = "\n".join(("set -e", *(APPLY_STEPS if heading in APPLYING else ()), block.text))
                output += "".join(replace(runner, replaced=replaced).run([script]).values())
        return output

    def write_settings(self, settings: dict[str, Any]) -> None:
        """Write my.yaml."""
        (self.folder / "my.yaml").write_text(yaml.safe_dump(settings))

    def inside(self, namespace: str, pod: str, *command: str) -> str:
        """Run a long command in a pod. Raises CalledProcessError."""
        container = ["--container=postgres"] if namespace == NAMESPACE else []
        program = [*self.kubectl.program, f"--namespace={namespace}", "exec", pod, *container, "--", *command]
        return subprocess.run(
            program, check=True, capture_output=True, text=True, timeout=SQL_S
        ).stdout.strip()

    def source_sql(self, *statements: str, database: str = "shop") -> str:
        """Run statements on the source's first instance as its superuser."""
        login = "--host=/tmp", "--username=postgres", f"--dbname={database}", "--set=ON_ERROR_STOP=1"
        pod = min(self.there("get", "pods", "--selector=role=data", "--output=name").split())
        return self.inside(WEB, pod, "psql", *login, "-qAt", *(f"--command={one}" for one in statements))

    def target_sql(self, *statements: str, database: str = "shop") -> str:
        """Run statements on the target's primary as its superuser."""
        options = f"--dbname={database}", "--set=ON_ERROR_STOP=1", "--quiet"
        return self.inside(
            NAMESPACE, self.primary(), *LOCAL_PSQL, *options, *(f"--command={one}" for one in statements)
        )

    def ha(self, *arguments: str, pod: str = "postgres-0") -> str:
        """Run `ha` in an instance's pod."""
        return self.inside(NAMESPACE, pod, "ha", *arguments)

    def status(self, *flags: str) -> dict[str, Any]:
        """Return the status of the move."""
        return dict(json.loads(self.ha("move", "--json", *flags)))

    def wait_for(self, condition: Callable[[dict[str, Any]], Any]) -> dict[str, Any]:
        """Wait until the move is ready or finished, and its status satisfies the condition."""
        return eventually(lambda: self.status("--wait"), condition, within=DEADLINES.healthy)

    def primary(self) -> str:
        """Return the primary's pod."""
        query = "SELECT coalesce((SELECT split_part(sender_host, '.', 1) FROM pg_stat_wal_receiver), CASE WHEN NOT"
        query += " pg_is_in_recovery() THEN current_setting('cluster_name') END)"
        psql = *LOCAL_PSQL, "--dbname=repmgr", "-qc", query
        return eventually(lambda: self.inside(NAMESPACE, "postgres-0", *psql), bool, within=DEADLINES.healthy)

    def orders(self) -> list[dict[str, Any]]:
        """Return the attempts of the application's only pod so far."""
        pods = eventually(
            lambda: self.kubectl.get("pods", f"--namespace={WEB}", "-lapp=shop"), _is_one, within=60
        )
        return [json.loads(line) for line in self.there("logs", pods[0]["metadata"]["name"]).splitlines()]

    @contextmanager
    def killed_after(self, step: str) -> Iterator[str]:
        """Kill the primary's container when it logs a step that the block sets off. Yield another instance's pod."""
        name = self.primary()
        pod = self.kubectl.get("pod", name, f"--namespace={NAMESPACE}")
        container = pod["status"]["containerStatuses"][0]["containerID"].rpartition("/")[2]
        follow = [*self.kubectl.program, f"--namespace={NAMESPACE}", "logs", name, "--follow", "--tail=1"]
        with subprocess.Popen(follow, stdout=subprocess.PIPE, stderr=subprocess.DEVNULL, text=True) as logs:
            limit = threading.Timer(DEADLINES.healthy, logs.kill)
            limit.start()
            try:
                assert logs.stdout
                logs.stdout.readline()
                yield "postgres-1" if name == "postgres-0" else "postgres-0"
                assert any(f"move step: {step}" in line for line in logs.stdout), f"{name} did not log {step}"
                kill = "ctr", "--namespace=k8s.io", "tasks", "kill", "--all", "--signal=KILL", container
                subprocess.run(["docker", "exec", pod["spec"]["nodeName"], *kill], check=True)
            finally:
                limit.cancel()
                logs.kill()
        # A new pod, so that repeated kills do not add up to a long CrashLoopBackOff.
        self.here("delete", "pod", name, "--grace-period=1")
        for one in range(3):
            is_ready = "wait", "--for=condition=Ready", f"pod/postgres-{one}"
            eventually(lambda is_ready=is_ready: self.here(*is_ready), bool, within=DEADLINES.healthy)


def _is_one(pods: list[Any]) -> bool:
    return len(pods) == 1 and pods[0]["status"]["phase"] == "Running"
