"""How the release reaches the cluster, and which edits each step therefore needs.

kube-flask becomes a subchart of the chart that is installed. That chart keeps its place and its values, so its pod
template cannot change. Only Flux needs a parent for postgresql-ha: it writes the commit into the version of the topmost
chart, and postgresql-ha writes its version into the labels of its pods. That parent is named postgresql-ha too, and
stays for good, because Flux uninstalls a release whose chart gets another name.
"""

from __future__ import annotations

import shlex
import subprocess
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from kube_flask.commands.import_.documents import is_object, read_documents
from kube_flask.commands.import_.draft import Draft
from kube_flask.commands.import_.gitops import ARGO_CD, FLUX
from kube_flask.commands.import_.old_chart import LocalChart
from kube_flask.commands.import_.release import CHART, Release
from kube_flask.commands.import_.step_files import Edit
from kube_flask.commands.import_.values import at, child, is_on, items, mapping, text

__all__ = ["Delivery", "Repository", "repository"]

RETENTION = "persistentVolumeClaimRetentionPolicy"
ARGO_CD_VALUES = ("values", "valuesObject", "valueFiles", "parameters", "fileParameters")
FLUX_SOURCE = {"kind": "GitRepository", "name": "flux-system", "namespace": "flux-system"}
"""The source that `flux bootstrap` creates."""


@dataclass(frozen=True)
class Repository:
    """The Git repository around the current folder, whose path within it is `prefix`."""

    url: str
    branch: str
    prefix: str


def repository() -> Repository | None:
    """Return the repository, or None if the folder is in none that has the remote `origin`."""
    queries = "remote get-url origin", "symbolic-ref --short HEAD", "rev-parse --show-prefix"
    try:
        url, branch, prefix = (
            subprocess.check_output(
                ["git", *one.split()], text=True, stderr=subprocess.DEVNULL, timeout=30
            ).strip()
            for one in queries
        )
    except OSError, subprocess.SubprocessError:
        return None
    scheme, _, address = url.partition("://")
    # The address of a clone can contain a token.
    return Repository(f"{scheme}://{address.rpartition('@')[2]}" if "http" in scheme else url, branch, prefix)


@dataclass(frozen=True)
class Delivery:
    """The files of one migration. Paths are relative to the folder in which import runs."""

    draft: Draft
    settings: Path
    folder: Path
    """Where import writes the steps."""
    files: Sequence[Path] = ()
    local: LocalChart | None = None
    git: Repository | None = None
    pushes: bool = False
    """Whether Argo CD or Flux delivers a parent chart whose Application or HelmRelease is not among the files."""
    context: str = ""
    kubeconfig: str = ""

    @property
    def release(self) -> Release:
        """The release that is replaced."""
        return self.draft.release

    @property
    def tool(self) -> str:
        """The kind of object that declares the release; empty without one."""
        return self.release.declared.kind if self.release.declared else ""

    @property
    def is_gitops(self) -> bool:
        """Whether a push delivers a step, instead of `helm upgrade`."""
        return self.pushes or bool(self.tool)

    @property
    def is_wrapped(self) -> bool:
        """Whether postgresql-ha gets a parent chart."""
        return self.tool == FLUX and not self.release.key

    @property
    def key(self) -> str:
        """The key of postgresql-ha's values from step 1; empty if the chart then has no parent."""
        return CHART if self.is_wrapped else self.release.key

    @property
    def is_in_place(self) -> bool:
        """Whether the steps change the user's own chart, instead of a copy."""
        return bool(
            self.local and self.local.path.is_dir() and (self.release.key or self.release.is_in_git)
        ) and (not self.is_wrapped)

    @property
    def chart(self) -> Path:
        """The chart that steps 1 and 2 deliver."""
        return self.local.path if self.local and self.is_in_place else self.folder / "chart"

    @property
    def old_chart(self) -> Path:
        """The place of the chart that is installed now."""
        return self.chart / "charts" / CHART if self.is_wrapped else self.chart

    def own_chart(self, step: int) -> Path:
        """Return the folder to which synth writes in a step. Without a parent, it is the whole release in the end."""
        name = "-".join(filter(None, [self.draft.value("name"), "kube-flask"]))
        return (self.chart if step < 3 or self.key else Path()) / "charts" / name

    def delivered(self, step: int) -> Path:
        """Return the chart of the release after a step."""
        return self.chart if step < 3 or self.key else self.own_chart(step)

    @property
    def obstacle(self) -> str:
        """What the user must do before import can write the steps; empty if nothing."""
        release = self.release
        if release.managed_by and not (self.tool or self.pushes):
            return f"{release.managed_by} delivers this release. Give import its Application or HelmRelease as a file"
        if release.key and not self.local:
            return (
                "postgresql-ha is part of another chart. Add --chart with that chart's folder, or with the archive "
                "that `helm pull` writes for the installed version"
            )
        if self.pushes and not self.tool and not (self.is_in_place and release.key):
            return "The source of the chart changes. Give import the Application or HelmRelease as a file"
        if self.tool and not any(self._manifests()):
            return f"Give import the {self.tool} as a file of its own, outside a List"
        if self.tool and not self.git and self._moves_source:
            return "Run import in a clone of the Git repository that is to hold the chart, with the remote `origin`"
        return ""

    @property
    def _moves_source(self) -> bool:
        return not (self.is_in_place and self.release.is_in_git and self.release.key)

    def values(self, step: int) -> dict[str, Any]:
        """Return the chart's values that a step sets. None of them reaches the instances' pod template."""
        old, key = self.release.values, self.key
        found: dict[str, Any] = {}
        if step == 1 and text(at(old, "pgpool.networkPolicy.allowExternalEgress")) == "false":
            # The forwarders have the old pgpool's labels, and must reach the pooler pods.
            found["pgpool.networkPolicy.allowExternalEgress"] = True
        if step == 2:
            found["pgpool.replicaCount"] = 0
            if is_on(at(old, f"{RETENTION}.enabled")):
                found[f"{RETENTION}.whenDeleted"] = "Retain"
        if step == 3 and self.is_wrapped:
            return {f"{CHART}.enabled": False}
        if step == 3 and key:
            return {
                text(self._dependency[1].get("condition")).split(",")[0].strip() or f"{key}.enabled": False
            }
        return {f"{key}.{name}" if key else name: value for name, value in found.items()}

    @property
    def _dependency(self) -> tuple[int, Mapping[Any, Any]]:
        """The entry of postgresql-ha in the parent's Chart.yaml, with its position; else that of a new one."""
        entries = items(self.local.document("Chart.yaml").get("dependencies")) if self.local else []
        found = (
            one
            for one in enumerate(entries)
            if (at(one[1], "alias") or at(one[1], "name")) == self.release.key
        )
        return next(found, (len(entries), {}))

    @property
    def adds_condition(self) -> bool:
        """Whether step 3 must make the dependency optional."""
        return self._is_direct and not self._dependency[1].get("condition")

    @property
    def _is_direct(self) -> bool:
        """Whether Chart.yaml of the topmost chart decides if postgresql-ha is rendered."""
        key = self.release.key
        if not (key and self.local) or "requirements.yaml" in self.local.files:
            return False
        is_vendored = any(
            one.startswith((f"charts/{CHART}/", f"charts/{CHART}-")) for one in self.local.files
        )
        return bool(self._dependency[1]) or (key == CHART and is_vendored)

    def old_values(self, step: int) -> dict[str, Any]:
        """Return what the values that a step sets were before."""
        before = {
            "allowExternalEgress": False,
            "replicaCount": self.release.text("pgpool.replicaCount"),
            "whenDeleted": self.release.text(f"{RETENTION}.whenDeleted") or "Retain",
        }
        return {key: before.get(key.rpartition(".")[2], True) for key in self.values(step)}

    def settings_edits(self, step: int) -> Path:
        """Return the file with a step's edits of the settings."""
        return self.folder / f"step-{step}.yaml"

    def chart_edits(self, step: int) -> Path:
        """Return the file with a step's edits of the chart, its values and its source."""
        return self.folder / f"step-{step}-chart.yaml"

    @cached_property
    def step_files(self) -> dict[Path, list[Edit]]:
        """The edits of all steps, by the file that lists them."""
        found = {self.chart_edits(step): self._edits(step) for step in (1, 2, 3)}
        found[self.settings_edits(2)] = [Edit(str(self.settings), set={"move.switch": True})]
        found[self.settings_edits(3)] = [Edit(str(self.settings), remove=self._temporary_settings())]
        return {file: edits for file, edits in found.items() if edits}

    def _edits(self, step: int) -> list[Edit]:
        found = []
        if step == 3 and self.adds_condition:
            index, entry = self._dependency
            # Helm renders a subchart without an entry too, but nothing can disable it.
            keys = ({} if entry else {"name": CHART, "version": "*"}) | {"condition": f"{self.key}.enabled"}
            changes = {f"dependencies[{index}].{name}": value for name, value in keys.items()}
            found.append(Edit(str(self.chart / "Chart.yaml"), set=changes))
        if self.tool:
            found += self._argo_cd(step) if self.tool == ARGO_CD else self._flux(step)
        if self.key and not self._manifest_values(step):
            given = None if self.is_wrapped else self.release.values_file
            found.append(Edit(str(given or self.chart / "values.yaml"), set=self.values(step)))
        return [one for one in found if one.set or one.remove or one.nest]

    def _manifest_values(self, step: int) -> dict[str, Any]:
        """Return the values that a step must write into the Application or HelmRelease.

        A values file of the chart is the better place, because it arrives together with the new templates.
        """
        declared, values = self.release.declared, self.values(step)
        if not declared or (self.is_wrapped and step == 3):
            return {}
        has_file = self.is_in_place and declared.is_in_git and self.release.key and not declared.secrets
        is_overridden = any(at(declared.values, key) is not None for key in values)
        return {} if has_file and not is_overridden else values

    def _temporary_settings(self) -> list[str]:
        """Return the settings that refer to objects which disappear with the old chart."""
        secret, roles = f"{self.release.named('pgpool')}-custom-users", self.draft.value("roles")
        names = [name for name, role in roles.items() if at(role, "password_from.secret") == secret]
        return ["move", *(f"{child('roles', name)}.password_from" for name in names)]

    def _manifests(self) -> Iterator[tuple[Path, Mapping[Any, Any]]]:
        """Yield the object that declares the release and its Kustomize patches, each with its file."""
        kind, name, namespace = self._object.split("/")
        for file in self.files:
            for one in filter(is_object, read_documents(file, opens_lists=False)):
                is_named = (one["kind"], text(at(one, "metadata.name"))) == (kind, name)
                if is_named and text(at(one, "metadata.namespace")) in ("", namespace):
                    yield file, one

    @property
    def _object(self) -> str:
        return self.release.declared.object if self.release.declared else "//"

    def _edit(self, file: Path, **changes: Any) -> Edit:
        return Edit(str(file), self._object.removesuffix("/"), **changes)

    def _path(self, step: int) -> str:
        """Return the path of a step's chart within the repository."""
        chart = self.delivered(step).resolve()
        top = (
            Path.cwd()
            .resolve()
            .joinpath(*[".."] * len(Path(self.git.prefix if self.git else "").parts))
            .resolve()
        )
        return (chart.relative_to(top) if chart.is_relative_to(top) else chart).as_posix()

    def _argo_cd(self, step: int) -> Iterator[Edit]:
        assert self.release.declared
        source, spec = self.release.declared.source, self.release.declared.spec
        manifests = list(self._manifests())
        # A patch replaces a list, so the last file that has the list decides.
        holder = "spec.sources" if "[" in source else "spec.source.helm.parameters"
        last = [file for file, one in manifests if at(one, holder)] or [manifests[-1][0]]
        if step == 3 and not self.release.key:
            gone = [f"{source}.helm.{name}" for name in ARGO_CD_VALUES]
            yield from (self._edit(file, remove=gone) for file in dict(manifests))
            yield self._edit(last[-1], set={f"{source}.path": self._path(step)})
            return
        if step == 1 and self.git and not (self.is_in_place and self.release.is_in_git):
            place = {"repoURL": self.git.url, "targetRevision": self.git.branch, "path": self._path(step)}
            yield from (self._edit(file, remove=[f"{source}.chart"]) for file in dict(manifests))
            yield self._edit(last[-1], set={f"{source}.{name}": value for name, value in place.items()})
        # Parameters override all values, and a later parameter overrides an earlier one.
        count = len(items(at(spec, "helm.parameters"))) + sum(
            len(self._manifest_values(one)) for one in range(1, step)
        )
        parameters = {
            f"{source}.helm.parameters[{index}]": {"name": name, "value": text(value)}
            for index, (name, value) in enumerate(self._manifest_values(step).items(), count)
        }
        yield self._edit(last[-1], set=parameters)

    def _flux(self, step: int) -> Iterator[Edit]:
        manifests = list(self._manifests())
        last = [file for file, one in manifests if at(one, "spec.chart") or at(one, "spec.chartRef")]
        last = last or [manifests[-1][0]]
        if step == 1:
            spec: dict[str, Any] = {"reconcileStrategy": "Revision"}
            if self._moves_source:
                spec |= {"chart": f"./{self._path(step)}", "sourceRef": self._flux_source}
                gone = ["spec.chartRef", "spec.chart.spec.version"]
                yield from (self._edit(file, remove=gone) for file in dict.fromkeys(last))
            yield self._edit(last[-1], set={f"spec.chart.spec.{name}": value for name, value in spec.items()})
            yield from self._nested_values(manifests) if self.is_wrapped else ()
        yield self._edit(
            manifests[-1][0],
            set={f"spec.values.{key}": one for key, one in self._manifest_values(step).items()},
        )

    @property
    def _flux_source(self) -> Mapping[Any, Any]:
        given = mapping(at(self.release.declared and self.release.declared.spec, "chart.spec.sourceRef"))
        return dict(given) if self.release.is_in_git else FLUX_SOURCE

    def _nested_values(self, manifests: Sequence[tuple[Path, Mapping[Any, Any]]]) -> Iterator[Edit]:
        for file, one in manifests:
            paths = {
                f"spec.valuesFrom[{index}].targetPath": f"{CHART}.{path}"
                for index, reference in enumerate(items(at(one, "spec.valuesFrom")))
                if (path := text(at(reference, "targetPath")))
            }
            yield self._edit(file, nest={"spec.values": CHART} if at(one, "spec.values") else {}, set=paths)

    def notes(self) -> Iterator[str]:
        """Yield what can stop this delivery."""
        if not self.draft.value("move") or self.obstacle:
            return
        spec = self.release.declared.spec if self.release.declared else {}
        if self.tool and self.git and not self.release.is_in_git:
            reader = "Argo CD" if self.tool == ARGO_CD else "Flux's GitRepository flux-system"
            yield (
                f"From step 1, the chart comes from the branch {self.git.branch} of {self.git.url}, which {reader} "
                f"must read. Keep {self.folder} and {self.settings} outside the folders whose manifests are applied."
            )
        if self.release.key and self._manifest_values(3):
            yield (
                f"Step 3 changes both the chart and the {self.tool}. Suspend its automatic sync until it has both, "
                "or the application loses its Service for that time."
            )
        if self.release.key and not self._is_direct:
            yield (
                f"Step 3 sets {self.key}.enabled to false. Make that the `condition` of the dependency postgresql-ha, "
                "or the old chart stays and the application can lose its Service."
            )
        if any(one.object for edits in self.step_files.values() for one in edits):
            yield f"The steps edit the {self.tool}. If nothing applies it from Git, apply it after each push."
        if self.tool:
            yield from self._argo_cd_notes() if self.tool == ARGO_CD else self._flux_notes(spec)

    def _argo_cd_notes(self) -> Iterator[str]:
        release = self.release
        yield "Step 3 needs a sync with pruning. Argo CD asks you to confirm the pruning on a way back."
        if "postgresql" in release.missing_passwords:
            yield (
                f"The values lack passwords, so each step's sync writes new ones into the Secret {release.secret}, "
                "which PostgreSQL does not have. Before step 1, list that Secret's /data in ignoreDifferences, and "
                "add the sync option RespectIgnoreDifferences=true."
            )
        if self._object.split("/")[1] != release.name:
            yield (
                "The steps select objects by the label app.kubernetes.io/instance. If Argo CD overwrites it with the "
                "Application's name, as it does by default before 3.0, first let it track objects by annotation."
            )

    def _flux_notes(self, spec: Mapping[Any, Any]) -> Iterator[str]:
        if at(spec, "upgrade.remediation.strategy") == "uninstall":
            yield "Before step 1, remove upgrade.remediation.strategy, or a failed step uninstalls the old database."
        if at(spec, "upgrade.remediation.retries") or is_on(
            at(spec, "upgrade.remediation.remediateLastFailure")
        ):
            yield (
                "Before step 1, remove upgrade.remediation. Otherwise Flux rolls a slow or failed step back, and the "
                "application can lose its Service."
            )
        given = [text(at(one, "targetPath")) for one in items(spec.get("valuesFrom"))]
        generated = (
            f"{part}.{name}" for part, one in self.release.generated_passwords.items() for name in one
        )
        if all(given) and (
            missing := [one for one in generated if not any(each.endswith(one) for each in given)]
        ):
            yield (
                f"Charts before 16 refuse an upgrade without the passwords that they generated. Before step 1, copy "
                f"the chart's Secrets, give {', '.join(missing)} from the copies with valuesFrom, and import again."
            )
        whole = [one for one in items(spec.get("valuesFrom")) if not at(one, "targetPath")]
        for one in whole if self.is_wrapped else ():
            yield (
                f"Before step 1, repeat the values of the {at(one, 'kind')} {at(one, 'name')} there under the key "
                f"{CHART}, because the chart gets a parent. Otherwise they are lost, and the old instances restart."
            )

    def options(self, context_flag: str) -> list[str]:
        """Return the options that select the cluster. Helm's flag for the context differs from kubectl's."""
        given = {"--kubeconfig": self.kubeconfig, context_flag: self.context}
        return [f"{flag} {shlex.quote(value)}" for flag, value in given.items() if value]
