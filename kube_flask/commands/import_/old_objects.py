"""The commands that save, keep and delete the old chart's objects, with the checks that must pass first.

A user can type a block twice or out of order, or paste all blocks at once. So each block that can stop or delete a part
of the old database first checks the state of the cluster.
"""

from __future__ import annotations

from kube_flask.commands.import_.databases import application_role
from kube_flask.commands.import_.gitops import ARGO_CD
from kube_flask.commands.import_.step_commands import Commands, quoted, unless

__all__ = ["delete", "keep", "save_secrets", "stop_keeping"]

KEPT = "secret,configmap,serviceaccount,networkpolicy,poddisruptionbudget,statefulset"
"""What the old instances need to keep running, besides their Services."""
HELM_KEEPS = {"helm.sh/resource-policy": "keep"}
ARGO_CD_KEEPS = {
    "argocd.argoproj.io/sync-options": "Prune=false",
    "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
}
COMPONENT = "app.kubernetes.io/component"


def save_secrets(run: Commands) -> str:
    """Return the command that saves the chart's Secrets."""
    labels = run.delivery.release.labels
    return run.kubectl(f"get secret -l {labels} -o yaml > {run.saved('old-secrets.yaml')}")


def keep(run: Commands) -> list[str]:
    """Return the commands after which an upgrade may leave the old chart out. They fail before the switch."""
    delivery, release, values = run.delivery, run.delivery.release, run.saved("values.yaml")
    # After a failed upgrade, `helm get values` no longer prints the old values.
    save_values = f"{{ test -s {values} || {run.helm('get values', '-o yaml')} > {values}; }}"
    first_time = [
        run.move("--wait"),
        run.move("--json") + """ | grep -q '"phase": *"switched"'""",
        run.kubectl(f"get {KEPT},service -l {release.labels} -o yaml > {run.saved('old-chart.yaml')}"),
        *[save_values] * (not (release.key or delivery.is_gitops)),
    ]
    keeps = _keeps(run)
    annotations = " ".join(f"{name}={value}" for name, value in keeps.items())
    marks = ".metadata.annotations." + next(iter(keeps)).replace(".", "\\.")
    return [
        unless(f"{_has_taken_over(run)} 2> /dev/null", *first_time),
        # One of the volumes holds the dumps of the chart's CronJob.
        run.kubectl(f"annotate --overwrite {KEPT},persistentvolumeclaim -l {release.labels} {annotations}"),
        run.kubectl(f"annotate --overwrite service -l '{release.labels},{COMPONENT}!=pgpool' {annotations}"),
        # `annotate` also succeeds if the labels select nothing.
        run.require(f"jsonpath={{{marks}}}", f"statefulset/{release.named('postgresql')}"),
    ]


def stop_keeping(run: Commands) -> str:
    """Return the command that takes the annotations of `keep` back. The volumes stay protected."""
    names = " ".join(f"{one}-" for one in _keeps(run))
    return run.kubectl(f"annotate {KEPT},service -l {run.delivery.release.labels} {names}")


def delete(run: Commands) -> list[str]:
    """Return the commands that delete the old instances and their volumes. They fail before step 3."""
    draft, release = run.delivery.draft, run.delivery.release
    secret = draft.value(f"roles.{application_role(draft)}.secret_name")
    owner = f"kube-flask/copy-of={draft.value('namespace')}/{secret}"
    hand_over = (
        f"label secret {secret} app.kubernetes.io/name-",
        f"annotate --overwrite secret {secret} {owner}",
    )
    # The objects of kube-flask or of a parent chart can have the same name and instance labels, but not this one.
    chart = f'"{release.labels},helm.sh/chart=$({run.chart_label()} --ignore-not-found)"'
    volumes = quoted(f"{release.labels},{COMPONENT} in (postgresql,witness,pg_dumpall)")
    return [
        _has_taken_over(run),
        run.wait("delete", f"deployment/{run.own('move-forwarder')}"),
        *(run.kubectl(one) for one in hand_over if secret),
        run.kubectl(f"delete service,{KEPT} -l {chart}"),
        run.kubectl(f"delete persistentvolumeclaim -l {volumes}"),
    ]


def _has_taken_over(run: Commands) -> str:
    """Return the command that succeeds only if the application's Service selects the pooler pods."""
    selector = "jsonpath={.spec.selector.app\\.kubernetes\\.io/part-of}"
    return run.require(
        f"{selector}={run.own('kube-flask')}", f"service/{run.delivery.release.named('pgpool')}"
    )


def _keeps(run: Commands) -> dict[str, str]:
    """Return the annotations with which an object outlasts its chart."""
    by_tool = {ARGO_CD: ARGO_CD_KEEPS, "": HELM_KEEPS | ARGO_CD_KEEPS if run.delivery.pushes else HELM_KEEPS}
    return by_tool.get(run.delivery.tool, HELM_KEEPS)
