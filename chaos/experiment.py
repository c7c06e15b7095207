"""An experiment: a promise, the clients that watch it, what is broken, and what they may notice of it."""

from __future__ import annotations

import difflib
import re
from collections.abc import Collection, Iterable, Mapping
from dataclasses import asdict
from pathlib import Path
from typing import Annotated, Any, Literal, get_args

import yaml
from pydantic import BaseModel, ConfigDict, Field, ValidationError, field_validator, model_validator

from chaos.deadlines import DEADLINES
from chaos.events import PATIENT

FOLDER = Path(__file__).parent / "experiments"
SHARE_TESTED = 0.15
"""Of an experiment's clients, in tests: all of them saturate two cores, since most log in for each operation, and then
the machine is measured. Figures against the targets come from `python -m chaos run`."""
BOUNDS = re.compile(
    r"(?P<gap>write_gap|read_gap)(\.(?P<workload>.+))?|redundancy|deposed|promotions|failovers|ended_sessions"
)
WRITE_GAP, READ_GAP = "write_gap", "read_gap"
PAUSES = (WRITE_GAP, READ_GAP)
BulkKind = Literal["bulk-import", "index-build", "vacuum-full", "import-index-vacuum"]
"""The loads of chaos/targets/loads/bulk.py."""
LoadKind = Literal["savepoints", "transaction", "prepared", "ddl", "clone", BulkKind]
"""Those of chaos/targets/loads/in_flight.py, and the bulk loads."""
NEED_LOOP_DEVICES = frozenset({"disk-slow", "disk-stalled", "disk-failed", "power-cut"})
KIND_ONLY = NEED_LOOP_DEVICES | {"logins-slow", "login-storm"}
"""The faults that other targets refuse. Named here, because `--dsn` must work without a Kubernetes client."""
COUNTED = ("promotions", "failovers", "ended_sessions")
"""The bounds that are counts, and may be 0."""
KNOWN_DEADLINES = asdict(DEADLINES)
SOME_DEADLINES = "spared, promoted, cut_off or healthy"
# What is wrong is said with these words, so they tell what would be right.
Positive = Annotated[float, Field(gt=0, allow_inf_nan=False, description="a number above 0")]
Seconds = Annotated[float, Field(ge=0, allow_inf_nan=False, description="seconds, 0 or more")]


class ExperimentError(ValueError):
    """An experiment that cannot be used; one sentence names the file, the key and what would be right."""


class _Strict(BaseModel):
    model_config = ConfigDict(frozen=True, extra="forbid")


class FaultStep(_Strict):
    """One fault of the schedule. Several whose times overlap are a combined fault."""

    kind: str = Field(min_length=1, description="the kind of a fault, such as pod-lost")
    on: str = Field(min_length=1, description="a role such as primary, or a name such as postgres-1")
    after_s: Seconds = 0
    """From the moment the clients are steady."""
    then_s: Seconds | None = None
    """Instead: from the moment the fault before it is in force, however long that took."""
    hold_s: Seconds = 0
    """From the injection to the heal."""


class PgbenchLoad(_Strict):
    """Clients of pgbench that keep the servers busy beside those that are watched; nothing they are told is judged."""

    clients: int = Field(ge=1, description="how many clients, from 1")
    through: Literal["direct", "pgpool"] = Field(description="direct or pgpool")
    turns: tuple[Literal["read-only", "tpc-b"], ...] = Field(
        default=("read-only", "tpc-b"), min_length=1, description="a list of read-only and tpc-b"
    )
    """What they do, one after the other for equal parts of `steady_s`; the last for as long as the run takes."""


class Quantiles(_Strict):
    """Seconds that half of the runs, and 19 of 20, do not exceed."""

    p50: Positive
    p95: Positive

    @model_validator(mode="after")
    def _ordered(self) -> Quantiles:
        if self.p95 < self.p50:
            raise ValueError("p95 must be at least p50")
        return self


class Objective(_Strict):
    """What a figure must reach over many runs, and what it should."""

    must: Quantiles
    aim: Quantiles | None = None


class Experiment(_Strict):
    """What one file in chaos/experiments says."""

    name: str = Field(pattern=r"^[a-z0-9]+(-[a-z0-9]+)*$", description="lower-case words joined by -")
    promise: str = Field(min_length=1, description="one sentence: what users may rely on")
    workloads: dict[str, Positive] = Field(
        min_length=1, description="operations a second by kind of workload"
    )
    steady_s: Positive = 5
    """How long the clients run undisturbed before the first fault, and again after the last heal."""
    faults: tuple[FaultStep, ...] = Field(
        default=(), description="a list of {kind, on, after_s or then_s, hold_s}"
    )
    bounds: dict[str, Seconds] = Field(
        default={}, description=f"seconds or a deadline ({SOME_DEADLINES}) by gap"
    )
    targets: dict[str, Objective] = Field(
        default={}, description="{must: {p50, p95}, aim: {p50, p95}} by figure"
    )
    crowd: PgbenchLoad | None = Field(default=None, description="{clients, through, turns}")
    load: LoadKind | None = Field(default=None, description=f"one of {', '.join(get_args(LoadKind))}")
    """What the servers are in the middle of when the first fault comes. A bulk load runs during the faults."""
    load_mb: int = Field(default=400, ge=1, description="megabytes, from 1")
    """The size of a bulk load's table."""
    share: Positive = 1
    """Of the clients that the promise was made for: what `slowed` left of them."""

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
                    wanted += "promotions, failovers or ended_sessions"
                    raise ValueError(f"{where}.{key} is unknown, it must be {wanted}")
                workload = match["workload"]
                if workload and workload not in self.workloads:
                    raise ValueError(f"{where}.{key} is about a workload that is not among the workloads")
        if "ended_sessions" in self.bounds and not any(kind.endswith(PATIENT) for kind in self.workloads):
            raise ValueError(f"bounds.ended_sessions needs a workload such as pgpool{PATIENT}")
        if self.faults and self.faults[0].then_s is not None:
            raise ValueError(
                "faults.0.then_s counts from the fault before it, and there is none: say after_s"
            )
        if nothing := next(
            (key for key, bound in self.bounds.items() if not bound and key not in COUNTED), None
        ):
            raise ValueError(f"bounds.{nothing} is 0, it must be a number above 0")
        return self

    @property
    def has_bulk_load(self) -> bool:
        """Whether its load is one that must run to its end."""
        return self.load in get_args(BulkKind)

    def with_faults(self, faults: Iterable[FaultStep], name: str | None = None) -> Experiment:
        """Return the same experiment with another schedule."""
        return self.model_copy(update={"faults": tuple(faults), "name": name or self.name})

    def without(self, kinds: Collection[str]) -> Experiment:
        """Return the same experiment without some workloads, under a name that tells of it. Raises ExperimentError."""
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
        """Return it with faults held for so long, under a name that tells of it, and pauses bounded by so much."""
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
        """Return the same experiment under another pgbench load for so long, under a name that tells of it."""
        name = f"{self.name}-{pgbench.clients}-{pgbench.through}"
        name += f"-{seconds:g}s" if seconds != self.steady_s else ""
        return self.model_copy(update={"crowd": pgbench, "steady_s": seconds, "name": name.replace(".", "-")})

    def under(self, load: LoadKind | None) -> Experiment:
        """Return the same experiment under another load, and a name that tells of it; None keeps its own."""
        if load in (None, self.load):
            return self
        return self.model_copy(update={"load": load, "name": f"{self.name}-{load}"})

    def sized(self, load_mb: int | None) -> Experiment:
        """Return it with another size of its bulk load, which its name then shows. Raises ExperimentError."""
        if load_mb and not self.has_bulk_load:
            raise ExperimentError(
                f"{self.name} has no bulk load; leave out --load-mb, or add --load bulk-import."
            )
        if load_mb in (None, self.load_mb):
            return self
        return self.model_copy(update={"load_mb": load_mb, "name": f"{self.name}-{load_mb}mb"})

    def slowed(self, share: float) -> Experiment:
        """Return the same experiment with `share` of its clients, and no fewer than one operation a second of each."""
        rates = {name: min(rate, max(1.0, rate * share)) for name, rate in self.workloads.items()}
        return self.model_copy(update={"workloads": rates, "share": self.share * share})


def _seconds(value: Any) -> Any:
    if not isinstance(value, str):
        return value
    if value not in KNOWN_DEADLINES:
        raise ValueError(f"{value!r} must be seconds or one of {', '.join(KNOWN_DEADLINES)}")
    return KNOWN_DEADLINES[value]


class _Loader(getattr(yaml, "CSafeLoader", yaml.SafeLoader)):  # type: ignore[misc]
    """YAML 1.1 reads the key `on` as true; here only true and false are booleans."""


_Loader.yaml_implicit_resolvers = {
    first: [found for found in resolvers if found[0] != "tag:yaml.org,2002:bool" or first in "tTfF"]
    for first, resolvers in yaml.SafeLoader.yaml_implicit_resolvers.items()
}


def names() -> list[str]:
    """Return the experiments of this repository."""
    return sorted(path.stem for path in FOLDER.glob("*.yaml"))


def load(wanted: str) -> Experiment:
    """Return the experiment of a file, or of a name in chaos/experiments. Raises ExperimentError."""
    path = Path(wanted) if wanted.endswith((".yaml", ".yml")) else FOLDER / f"{wanted}.yaml"
    try:
        raw = yaml.load(path.read_text(), _Loader)  # a SafeLoader
    except FileNotFoundError:
        near = difflib.get_close_matches(wanted, names(), 1)
        hint = (
            f"did you mean {near[0]}?" if near else f"there are {', '.join(names())}, or give a .yaml file."
        )
        raise ExperimentError(f"There is no experiment {wanted}; {hint}") from None
    except (OSError, UnicodeError, yaml.YAMLError) as error:
        raise ExperimentError(f"{path} cannot be read as YAML: {' '.join(str(error).split())}.") from error
    if not isinstance(raw, dict):
        raise ExperimentError(f"{path} must be a mapping with the keys {', '.join(Experiment.model_fields)}.")
    try:
        experiment = Experiment.model_validate(raw)
    except ValidationError as error:
        raise ExperimentError(_sentence(path, error)) from error
    if experiment.name != path.stem:
        raise ExperimentError(f"{path}: name is {experiment.name}, it must be {path.stem} like the file.")
    return experiment


def _sentence(path: Path, error: ValidationError) -> str:
    first, *more = error.errors()
    key = ".".join(str(part) for part in first["loc"])
    rest = f" ({len(more)} more of its keys are wrong.)" if more else ""
    if first["type"] == "extra_forbidden":
        keys = ", ".join(_model_at(first["loc"][:-1]).model_fields)
        return f"{path}: {key} is an unknown key, there are {keys}.{rest}"
    if first["type"] == "value_error":
        where = f"{key}: " if key else ""
        return f"{path}: {where}{first['ctx']['error']}.{rest}"
    is_now = "is missing" if first["type"] == "missing" else f"is {first['input']!r}"
    return f"{path}: {key} {is_now}, it must be {_right(first['loc'])}.{rest}"


def _model_at(loc: tuple[int | str, ...]) -> type[BaseModel]:
    inner: dict[str, type[BaseModel]] = {"crowd": PgbenchLoad, "faults": FaultStep, "targets": Objective}
    if len(loc) > 2 and loc[0] == "targets":
        return Quantiles
    return inner.get(str(loc[0]), Experiment) if loc else Experiment


def _right(loc: tuple[int | str, ...]) -> str:
    """Return in words what the value at a place must be."""
    last = loc[-1]
    if isinstance(last, int):
        return "{kind, on, after_s, hold_s}"
    field = _model_at(loc[:-1]).model_fields.get(last)
    if field is None and loc[0] == "targets":
        field = Experiment.model_fields["targets"]
    return (field and field.description) or "a number above 0"
