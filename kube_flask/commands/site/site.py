"""Find the sites in the clusters that the user has named, and query them with `ha site`."""

import json
from collections.abc import Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field, fields, replace
from pathlib import Path
from typing import Any

from kube_flask.base.kubectl import Kubectl, KubectlError
from kube_flask.base.settings import Settings
from kube_flask.base.shell import Shell, StepFailed
from kube_flask.installation import contexts
from kube_flask.installation.installation import CONFIG_MAP, STATEFUL_SET, Installation, installation_of
from kube_flask.installation.inventory import is_ready
from kube_flask.installation.role_keys import roles_with_all_keys
from kube_flask.installation.status import site_state

__all__ = ["Site", "State", "find", "states"]

FIND_S, STATUS_S, ARCHIVE_S, ORDER_S = 15.0, 20.0, 180.0, 900.0


@dataclass(frozen=True)
class State:
    """What a site reports. ha/commands/site.py writes these fields.

    marked: the site that the newest marker names. writes: the lineage that the primary archives. copies: the lineages
    that a standby site replays.
    is_inert: the installation is a copy. is_named: the marker means this installation, and not another of that name.

    Only with the archive: last_commit, archived_lsn: where the copy ends that a takeover would promote. unfit: the
    voting instances without a usable copy. archive_error: why the repository cannot be read or, by a standby, written.
    ahead: the instances whose copy has more WAL than the one that a takeover would promote.
    """

    phase: str = "unreachable"
    problems: Sequence[str] = ()
    marked: str = ""
    kind: str = ""
    lineage: str = ""
    primary: str = ""
    lsn: int = 0
    writes: str = ""
    copies: Sequence[str] = ()
    behind: int = 0
    lag_s: float = 0.0
    last_commit: str = ""
    archived_lsn: int = 0
    archive_error: str = ""
    is_inert: bool = False
    is_named: bool = True
    has_backup: bool = False
    warnings: Sequence[str] = ()
    unfit: Sequence[str] = ()
    ahead: Sequence[str] = ()


@dataclass(frozen=True)
class Site:
    """One installation with the setting `site`.

    repository: the kind, bucket and folder of its backups. endpoint: their server, or "" if the settings do not tell.
    secrets, keys: by role, the name of its Secret and the templates for that Secret's keys.
    password_sources: by role, its setting `password_from`.
    when_found: its state at that time. Each query of a failed site can take a minute, so a takeover makes only one.
    """

    name: str
    installation: Installation
    repository: tuple[Any, ...]
    secrets: dict[str, str]
    keys: dict[str, dict[str, str]] = field(default_factory=dict)
    endpoint: str = ""
    password_sources: dict[str, dict[str, str]] = field(default_factory=dict)
    when_found: State = field(default_factory=State)

    def state(self, shell: Shell, *, with_archive: bool = False) -> State:
        """Return the site's state. If no pod reports it, the phase is `unreachable`."""
        try:
            found = site_state(
                self._ha(shell, *(("archive", ARCHIVE_S) if with_archive else ("status", STATUS_S)))
            )
        except StepFailed as failure:
            return State(problems=[str(failure)])
        return State(**{each.name: found[each.name] for each in fields(State) if each.name in found})

    def why_no_login(self, shell: Shell) -> str | None:
        """Return why clients cannot log in, or None. A pooler pod is ready once a login at port 5432 works."""
        kubectl = self.installation.kubectl(shell, log_output=False)
        try:
            poolers = kubectl.get("pods", self.installation.selector("pgpool"), timeout_s=FIND_S)["items"]
        except KubectlError as error:
            return error.reason
        return None if any(map(is_ready, poolers)) else "the site is active, but no pooler pod is ready"

    def order(self, shell: Shell, action: str, *options: str) -> None:
        """Send an order. Raises StepFailed with the agent's refusal."""
        self._ha(shell, action, ORDER_S, *options)

    def _ha(self, shell: Shell, action: str, timeout_s: float, *options: str) -> str:
        """Run `ha site` in the first pod that can."""
        kubectl, why = self.installation.kubectl(shell, log_output=True), "no postgres pod is running"
        running = (
            self.installation.selector(STATEFUL_SET),
            "--field-selector=status.phase=Running",
            "--output=name",
        )
        try:
            pods = kubectl.run("get", "pods", *running, timeout_s=FIND_S).split()
        except KubectlError as error:
            raise StepFailed(error.reason) from error
        for pod in pods:
            try:
                words = "ha", "site", action, *options
                return kubectl.run("exec", pod, "--container=postgres", "--", *words, timeout_s=timeout_s)
            except KubectlError as error:
                why = error.reason
                if "exit code 1\n" in error.stderr:
                    break
        raise StepFailed(why, has_explained=True)


def states(sites: Sequence[Site], shell: Shell, *, with_archive: bool = False) -> list[State]:
    """Query the sites in parallel."""
    with ThreadPoolExecutor(len(sites) or 1) as threads:
        return list(threads.map(lambda site: site.state(shell, with_archive=with_archive), sites))


def find(
    shell: Shell, settings: Settings, kubeconfig: Path | None, names: Sequence[str], namespaces: Sequence[str]
) -> list[Site]:
    """Return the sites in these contexts and namespaces. Copies, and clusters that do not respond, are left out.

    Raises:
        StepFailed: there is no site, or the sites do not belong together.

    """
    known, sites = contexts.discover(shell, settings, kubeconfig), list[Site]()
    for context in [contexts.select(known, name) for name in dict.fromkeys(names) or [None]]:
        program, cluster = contexts.kubectl_program(settings, context), f"{context.name} ({context.server})"
        kubectl = Kubectl(program, timeout_s=FIND_S, log=shell.note)
        try:
            for scope in [f"--namespace={one}" for one in dict.fromkeys(namespaces)] or ["--all-namespaces"]:
                found = kubectl.get("configmaps", scope, "--selector=app.kubernetes.io/name=kube-flask")
                sites += _sites(found["items"], program, cluster)
        except KubectlError as error:
            shell.announce(f"{cluster} was left out: {error.reason}")
    sites = _without_copies(sites, shell)
    if not sites:
        raise StepFailed("no installation has the setting `site`", "name each site's cluster with --context")
    if len({site.repository for site in sites}) > 1 or len({site.name for site in sites}) < len(sites):
        listed = "; ".join(f"{site.name} in {site.installation}" for site in sites)
        raise StepFailed(
            f"these sites have different backup repositories, or the same name: {listed}",
            "choose one pair with --context and --namespace, or correct their settings `backup` and `site`",
        )
    return sorted(sites, key=lambda site: site.name)


def _without_copies(sites: Sequence[Site], shell: Shell) -> list[Site]:
    found = [replace(site, when_found=state) for site, state in zip(sites, states(sites, shell), strict=True)]
    for site in (one for one in found if one.when_found.is_inert):
        shell.announce(f"{site.installation} was left out: it is a copy, and not the site {site.name}")
    return [site for site in found if not site.when_found.is_inert]


def _sites(config_maps: Sequence[Any], program: tuple[str, ...], cluster: str) -> Iterator[Site]:
    for item in config_maps:
        if not (found := installation_of(item["metadata"])):
            continue
        installation, data = Installation(program, found[0], cluster, found[1]), item.get("data", {})
        config = json.loads(data.get("ha.json", "{}"))
        if item["metadata"]["name"] == installation.named(CONFIG_MAP) and "site" in config:
            # The regions may reach the same bucket through different endpoints.
            backup, roles = config["backup"], roles_with_all_keys(json.loads(data["databases.json"]))
            repository = backup["kind"], backup["bucket"], backup.get("path", f"/{config['cluster']}")
            secrets = {role: about["secret"] for role, about in roles.items() if about["secret"]}
            keys = {role: roles[role].get("keys", {}) for role in secrets}
            # An Azure account is named in a Secret.
            endpoint = "" if backup["kind"] == "azure" else f"{backup['host']}:{backup['port']}"
            sources = {role: source for role in secrets if (source := roles[role].get("password_from"))}
            yield Site(config["site"]["name"], installation, repository, secrets, keys, endpoint, sources)
