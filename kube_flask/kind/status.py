"""`kube-flask status` on kind: the Docker engine, the cluster, its pods, the application and `ha status`."""

import shlex
import shutil
from concurrent.futures import ThreadPoolExecutor

from rich.console import Console

from kube_flask.base import docker, manifests, paths
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell
from kube_flask.installation import status as any_cluster
from kube_flask.installation.installation import Installation
from kube_flask.installation.up_readiness import installation, round_trip
from kube_flask.kind import health, kind_cluster, restart
from kube_flask.typed import typed

OTHER_CLUSTERS = "for a cluster of your own, add --context NAME"


def show(settings: Settings, console: Console) -> int:
    """Print the status. Return 0 if the kind cluster, the installation and the todo application work, else 1."""
    shell = Shell(settings.logs / "status.log")
    if shutil.which("docker") is None or (running := docker.engine(shell)) is None:
        console.print(typed(f"Docker engine: not reachable (`{settings.words('up')}` starts one)"))
        console.print(OTHER_CLUSTERS)
        return 1
    console.print(f"Docker engine: {running.version}, cgroup v{running.cgroup}, runtime {running.runtime}")
    known = kind_cluster.known_addresses(settings)
    verdict, reason = health.judge(frozenset(settings.nodes), health.observe(shell, settings, known))
    console.print(f"cluster {settings.name}: {verdict.value}, {reason}")
    if verdict is not health.Verdict.HEALTHY:
        if restart.displaced(known, health.containers(shell, settings)):
            console.print(typed(f"`{settings.words('up')}` restarts the nodes and keeps all data"))
        console.print(OTHER_CLUSTERS)
        return 1
    deployed, problem = installation(settings), None
    with ThreadPoolExecutor() as threads:
        of_agents = threads.submit(_ha_status, shell, settings, deployed)
        of_kubernetes = threads.submit(any_cluster.problems, deployed, shell)
        console.print(pod_table(shell, settings), soft_wrap=True, markup=False)
        if manifests.has_todo(manifests.folder(settings)):
            problem = round_trip(settings.url)
            console.print(
                f"application {settings.url}: {problem or 'a todo was written and read back'}", markup=False
            )
        (table, healthy), found = of_agents.result(), of_kubernetes.result()
    for text in (table, *map(any_cluster.paragraph, found)):
        console.print(text, soft_wrap=True, markup=False)
    return 0 if problem is None and healthy and any_cluster.is_sound(found) else 1


def pod_table(shell: Shell, settings: Settings) -> str:
    """Return the output of `kubectl get pods --output=wide`, without the pods of completed Jobs."""
    pods = shell.kubectl(settings.namespaced_kubectl).try_run("get", "pods", *any_cluster.POD_TABLE)
    return (pods or "").strip() or "no pods"


def ha_status(shell: Shell, settings: Settings) -> str:
    """Return the output of `ha status` from the first postgres pod that responds. Each reports on all instances."""
    return _ha_status(shell, settings, installation(settings))[0]


def _ha_status(shell: Shell, settings: Settings, deployed: Installation) -> tuple[str, bool]:
    return any_cluster.ha_status(shell.kubectl(settings.namespaced_kubectl), deployed.selector("postgres"))


def primary(shell: Shell, settings: Settings) -> str:
    """Return the name of the first pod that is not in recovery, or `postgres-0` if none is found."""
    kubectl = shell.kubectl(settings.namespaced_kubectl)
    query = [
        "psql",
        "--no-align",
        "--tuples-only",
        "--dbname=postgres",
        "--command=select pg_is_in_recovery()",
    ]
    named = installation(settings).named
    for ordinal in range(manifests.postgres_replicas(manifests.documents(manifests.folder(settings))) or 0):
        pod = named(f"postgres-{ordinal}")
        if (kubectl.try_run("exec", pod, "--", *query, timeout_s=10) or "").strip() == "f":
            return pod
    return named("postgres-0")


def print_next_steps(settings: Settings, console: Console) -> None:
    """After `up`, print how to reach the cluster and how to trigger a failover."""
    shell = Shell(settings.logs / "next-steps.log")
    victim = primary(shell, settings)
    kubectl = f"kubectl -n {settings.namespace}"
    ready, watched = f"the database is ready: {kubectl} get services", ""
    if manifests.has_todo(manifests.folder(settings)):
        ready = f"open {settings.url}"
        watched = (
            "[bold]Try a failover:[/] run this loop in one terminal, kill the primary in another, then reload "
            "your todos.\n"
            "  while sleep 0.2; do date +%T.%1N; curl -s -m 1 -o /dev/null -w '%{http_code}\\n' "
            f"{settings.url}/; done\n"
        )
    console.print(
        f"\n[bold green]{ready}[/]\n\n"
        f"export KUBECONFIG={shlex.quote(str(settings.kubeconfig))}   [dim]# context {settings.context}[/]\n"
        f"export PATH={shlex.quote(str(paths.kubectl().parent))}:$PATH   [dim]# provides kubectl[/]\n\n"
        f"{watched}"
        f"  {kubectl} delete pod {victim} --grace-period=0 --force   [dim]# {victim} is the primary now[/]\n"
        f"  {kubectl} get pods -w\n"
        f"  {typed(settings.words('status'))}",
        soft_wrap=True,
    )
