"""The experiment file format: the guarantee under test, the client workloads, the faults, and the allowed downtime.

A workload is one stream of client operations. To heal a fault is to undo it.
"""

from __future__ import annotations

import difflib
import os
import re
import reprlib
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any, Literal, get_args

from pydantic import BaseModel, ConfigDict, Field, ValidationError, field_validator, model_validator

from kube_flask.chaos.deadlines import DEADLINES
from kube_flask.chaos.events import PATIENT
from kube_flask.chaos.yaml_file import read_yaml
from kube_flask.synth.settings.sources import UsageError

FOLDER = Path(__file__).parent / "experiments"
SHARE_TESTED = 0.05
"""The fraction of an experiment's clients that tests run.

Most clients log in for each operation. Running all of them would saturate two cores, so the results would reflect the
machine instead of the database. Published measurements come from `python -m chaos run`, not from tests.
"""
BOUNDS = re.compile(
    r"(?P<gap>write_gap|read_gap)(\.(?P<workload>.+))?|redundancy|deposed|promotions|failovers|ended_sessions"
    r"|removals|recovery\.(connections|sessions|http)"
)
WRITE_GAP, READ_GAP = "write_gap", "read_gap"
PAUSES = (WRITE_GAP, READ_GAP)
BulkKind = Literal["bulk-import", "index-build", "vacuum-full", "import-index-vacuum"]
"""Loads that run to completion while the faults last (chaos/targets/loads/bulk.py)."""
LoadKind = Literal["savepoints", "transaction", "prepared", "ddl", "clone", BulkKind]
"""All background loads: work in flight when the fault hits (chaos/targets/loads/in_flight.py), and bulk loads."""
NEED_LOOP_DEVICES = frozenset({"disk-slow", "disk-stalled", "disk-failed", "power-cut"})
KIND_ONLY = NEED_LOOP_DEVICES | {"logins-slow", "login-storm", "page-corrupted", "node-cut-sparing-dns"}
"""Faults that only the kind target supports. Listed here because `--dsn` must work without a Kubernetes client."""
COUNTED = ("removals", "promotions", "failovers", "ended_sessions")
"""The keys of `bounds` that limit a count instead of a duration. Their limit may be 0."""
KNOWN_DEADLINES = asdict(DEADLINES)
SOME_DEADLINES = "spared, promoted, cut_off or healthy"
# Error messages quote each field's description after "it must be".
Positive = Annotated[float, Field(gt=0, allow_inf_nan=False, description="a number above 0")]
Seconds = Annotated[float, Field(ge=0, allow_inf_nan=False, description="seconds, 0 or more")]


class ExperimentError(ValueError):
    """An experiment cannot be used. The message names the file, the key and the expected value."""


class _Strict(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid")


class FaultStep(_Strict):
    """One scheduled fault. Steps may overlap in time."""

    kind: str = Field(min_length=1, description="the kind of a fault, such as pod-lost")
    on: str = Field(min_length=1, description="a role such as primary, or a name such as postgres-1")
    after_s: Seconds = 0
    """Seconds from when the clients are steady until the injection."""
    then_s: Seconds | None = None
    """Alternative to `after_s`: seconds from when the previous step's injection has completed."""
    hold_s: Seconds = 0
    """Seconds from the injection until the heal."""


class PgbenchLoad(_Strict):
    """pgbench clients that load the servers in addition to the recorded clients. Their results are not checked."""

    clients: int = Field(ge=1, description="a number of clients, at least 1")
    through: Literal["direct", "pgpool"] = Field(description="direct or pgpool")
    turns: tuple[Literal["read-only", "tpc-b"], ...] = Field(
        default=("read-only", "tpc-b"), min_length=1, description="a list of read-only and tpc-b"
    )
    """The pgbench scripts. Each runs for an equal part of `steady_s`, and the last continues until the run ends."""


class Quantiles(_Strict):
    """Limits in seconds for the median and the 95th percentile over many runs."""

    p50: Positive
    p95: Positive

    @model_validator(mode="after")
    def _ordered(self) -> Quantiles:
        if self.p95 < self.p50:
            raise ValueError("p95 must be at least p50")
        return self


class Objective(_Strict):
    """Targets for a measurement over many runs: `must` is required, `aim` is desired."""

    must: Quantiles
    aim: Quantiles | None = None


class Experiment(_Strict):
    """The contents of one experiment file, such as those in chaos/experiments."""

    name: str = Field(pattern=r"^[a-z0-9]+(-[a-z0-9]+)*$", description="lower-case words joined by -")
    promise: str = Field(min_length=1, description="one sentence that states the guarantee under test")
    workloads: dict[str, Positive] = Field(
        min_length=1, description="a mapping of workloads to operations per second"
    )
    steady_s: Positive = 5
    """How long the clients run undisturbed before the first fault, and again after the last heal."""
    faults: tuple[FaultStep, ...] = Field(
        default=(), description="a list of {kind, on, after_s or then_s, hold_s}"
    )
    bounds: dict[str, Seconds] = Field(
        default={}, description=f"seconds or a deadline ({SOME_DEADLINES}) by measurement"
    )
    targets: dict[str, Objective] = Field(
        default={}, description="{must: {p50, p95}, aim: {p50, p95}} by measurement"
    )
    crowd: PgbenchLoad | None = Field(default=None, description="{clients, through, turns}")
    load: LoadKind | None = Field(default=None, description=f"one of {', '.join(get_args(LoadKind))}")
    """Background work that is in progress when the first fault is injected. A bulk load runs during the faults."""
    load_mb: int = Field(default=400, ge=1, description="megabytes, at least 1")
    """The size of a bulk load's table."""
    share: Positive = 1
    """The fraction of the file's client rates that is used. `slowed` lowers it."""
    timeout_s: float | None = Field(default=None, gt=0, le=10, description="seconds, above 0 and at most 10")
    """When an SQL client gives up an attempt. Each waiting attempt holds a connection. None is the target's default."""

    @field_validator("bounds", mode="before")
    @classmethod
    def _named_deadlines(cls, bounds: Any) -> Any:
        return {k: _seconds(v) for k, v in bounds.items()} if isinstance(bounds, Mapping) else bounds

    @model_validator(mode="after")
    def _known_gaps(self) -> Experiment:
        for where, keys in (("bounds", self.bounds), ("targets", self.targets)):
            for key in keys:
                match = BOUNDS.fullmatch(key)
                if not match:
                    wanted = "write_gap, read_gap, either with .WORKLOAD, redundancy, deposed, "
                    wanted += "recovery.connections, recovery.sessions, recovery.http, "
                    wanted += "removals, promotions, failovers or ended_sessions"
                    raise ValueError(f"{where}.{key} is unknown, it must be {wanted}")
                workload = match["workload"]
                if workload and workload not in self.workloads:
                    raise ValueError(f"{where}.{key} refers to a workload that the experiment does not have")
        if "ended_sessions" in self.bounds and not any(kind.endswith(PATIENT) for kind in self.workloads):
            raise ValueError(f"bounds.ended_sessions needs a workload such as pgpool{PATIENT}")
        if any(key.startswith("recovery.") for key in self.bounds) and "application" not in self.workloads:
            raise ValueError("bounds on recovery need the workload application")
        if self.faults and self.faults[0].then_s is not None:
            raise ValueError("faults.0.then_s counts from the previous fault, but there is none; use after_s")
        if zero_bound := next(
            (key for key, bound in self.bounds.items() if not bound and key not in COUNTED), None
        ):
            raise ValueError(f"bounds.{zero_bound} is 0, it must be a number above 0")
        return self

    @property
    def has_bulk_load(self) -> bool:
        """Whether the background load is one that must run to completion."""
        return self.load in get_args(BulkKind)

    def with_faults(self, faults: Iterable[FaultStep], name: str | None = None) -> Experiment:
        """Return a copy with other faults."""
        return self.model_copy(update={"faults": tuple(faults), "name": name or self.name})

    def without(self, kinds: Collection[str]) -> Experiment:
        """Return a renamed copy without these workloads. Raises ExperimentError if none is left."""
        workloads = {kind: rate for kind, rate in self.workloads.items() if kind not in kinds}
        if not workloads:
            raise ExperimentError(
                f"{self.name}: without {' and '.join(self.workloads)} there are no clients."
            )
        reads = any(kind.endswith("-read") for kind in workloads)
        gone = {f"{gap}.{kind}" for gap in PAUSES for kind in kinds} | (set() if reads else {READ_GAP})
        changed = {
            "name": f"{self.name}-without-{min(kinds)}",
            "workloads": workloads,
            "bounds": {gap: bound for gap, bound in self.bounds.items() if gap not in gone},
            "targets": {gap: target for gap, target in self.targets.items() if gap not in gone},
        }
        return self.model_copy(update=changed)

    def adjusted(self, hold_s: float | None, bound_s: float | None) -> Experiment:
        """Return a copy with another hold time for all faults (which renames it) and another downtime bound."""
        changed: dict[str, Any] = {}
        if hold_s and self.faults:
            changed["faults"] = tuple(step.model_copy(update={"hold_s": hold_s}) for step in self.faults)
            changed["name"] = f"{self.name}-held-{hold_s:g}s".replace(".", "-")
        if bound_s:
            pauses = {
                gap.split(".")[0]: bound_s for gap in (WRITE_GAP, *self.bounds) if gap.startswith(PAUSES)
            }
            others = {gap: bound for gap, bound in self.bounds.items() if not gap.startswith(PAUSES)}
            changed["bounds"] = others | pauses
        return self.model_copy(update=changed)

    def with_pgbench(self, pgbench: PgbenchLoad, seconds: float) -> Experiment:
        """Return a renamed copy that runs under this pgbench load for this long."""
        name = f"{self.name}-{pgbench.clients}-{pgbench.through}"
        name += f"-{seconds:g}s" if seconds != self.steady_s else ""
        return self.model_copy(update={"crowd": pgbench, "steady_s": seconds, "name": name.replace(".", "-")})

    def under(self, load: LoadKind | None) -> Experiment:
        """Return a renamed copy with another background load. With None, return the experiment unchanged."""
        if load in (None, self.load):
            return self
        return self.model_copy(update={"load": load, "name": f"{self.name}-{load}"})

    def sized(self, load_mb: int | None) -> Experiment:
        """Return a renamed copy with another bulk load size. Raises ExperimentError if there is no bulk load."""
        if load_mb and not self.has_bulk_load:
            raise ExperimentError(
                f"{self.name} has no bulk load; leave out --load-mb, or add --load bulk-import."
            )
        if load_mb in (None, self.load_mb):
            return self
        return self.model_copy(update={"load_mb": load_mb, "name": f"{self.name}-{load_mb}mb"})

    def slowed(self, share: float) -> Experiment:
        """Return a copy whose workload rates are scaled by `share`, but not below one operation per second."""
        rates = {name: min(rate, max(1.0, rate * share)) for name, rate in self.workloads.items()}
        return self.model_copy(update={"workloads": rates, "share": self.share * share})


def _seconds(value: Any) -> Any:
    if not isinstance(value, str):
        return value
    if value not in KNOWN_DEADLINES:
        raise ValueError(f"{value!r} must be seconds or one of {', '.join(KNOWN_DEADLINES)}")
    return KNOWN_DEADLINES[value]


def names() -> list[str]:
    """Return the names of the built-in experiments."""
    return sorted(path.stem for path in FOLDER.glob("*.yaml"))


def load(wanted: str) -> Experiment:
    """Load an experiment from a .yaml path, or a built-in one by name. Raises ExperimentError."""
    path = Path(wanted) if wanted.endswith((".yaml", ".yml")) else FOLDER / f"{wanted}.yaml"
    if not os.path.exists(path):
        near = difflib.get_close_matches(wanted, names(), 1)
        hint = (
            f"did you mean {near[0]}?"
            if near
            else f"choose one of {', '.join(names())}, or give a .yaml file."
        )
        raise ExperimentError(f"There is no experiment {wanted}; {hint}")
    try:
        raw = read_yaml(path)
    except UsageError as error:
        raise ExperimentError(f"{error}.") from None
    if not isinstance(raw, dict):
        raise ExperimentError(f"{path} must be a mapping with the keys {', '.join(Experiment.model_fields)}.")
    try:
        experiment = Experiment.model_validate(raw)
    except ValidationError as error:
        raise ExperimentError(_error_message(path, error)) from error
    if experiment.name != path.stem:
        raise ExperimentError(f"{path}: name is {experiment.name}, it must be {path.stem} like the file.")
    return experiment


def _error_message(path: Path, error: ValidationError) -> str:
    first, *more = error.errors()
    key = ".".join(str(part) for part in first["loc"])
    rest = f" ({len(more)} more keys are wrong.)" if more else ""
    if first["type"] == "extra_forbidden":
        keys = ", ".join(_model_at(first["loc"][:-1]).model_fields)
        return f"{path}: {key} is an unknown key; valid keys: {keys}.{rest}"
    if first["type"] == "value_error":
        where = f"{key}: " if key else ""
        return f"{path}: {where}{first['ctx']['error']}.{rest}"
    is_now = "is missing" if first["type"] == "missing" else f"is {reprlib.repr(first['input'])}"
    return f"{path}: {key} {is_now}, it must be {_expected(first['loc'])}.{rest}"


def _model_at(loc: tuple[int | str, ...]) -> type[BaseModel]:
    inner: dict[str, type[BaseModel]] = {"crowd": PgbenchLoad, "faults": FaultStep, "targets": Objective}
    if len(loc) > 2 and loc[0] == "targets":
        return Quantiles
    return inner.get(str(loc[0]), Experiment) if loc else Experiment


def _expected(loc: tuple[int | str, ...]) -> str:
    """Describe the value that is expected at the location of a validation error."""
    last = loc[-1]
    if isinstance(last, int):
        return "{kind, on, after_s, hold_s}"
    field = _model_at(loc[:-1]).model_fields.get(last)
    if field is None and loc[0] == "targets":
        field = Experiment.model_fields["targets"]
    return (field and field.description) or "a number above 0"
