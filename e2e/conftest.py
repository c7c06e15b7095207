"""Fixtures and hooks: connect to the cluster, record and check client histories, save logs of failed tests.

The platform is the kube-flask installation under test. A pooler is a pod that runs pgpool and PgBouncer. An experiment
is a fault scenario of the chaos suite, and a checker verifies one guarantee against the history that the experiment's
clients recorded.
"""

import os
import shutil
import time
from collections.abc import Callable, Generator, Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from e2e.support.evidence import folder_of, save_diagnostics
from e2e.support.injector import injecting
from e2e.support.kubectl import Kubectl, since_now
from e2e.support.platform import crashes, wait_healthy
from e2e.support.results import Recorder, ResultsError, kept
from e2e.support.single_node import as_documented
from kube_flask.base.settings import PRESETS, Settings, cache_dir, for_preset
from kube_flask.base.shell import StepFailed
from kube_flask.chaos.checkers.judge import judge
from kube_flask.chaos.clients.open_files import allow_many_connections
from kube_flask.chaos.code_hash import deployed_code
from kube_flask.chaos.experiment import SHARE_TESTED, Experiment, load
from kube_flask.chaos.history import stream
from kube_flask.chaos.observers.kubernetes import LOGS_S
from kube_flask.chaos.run import Recording, recording
from kube_flask.chaos.target import TargetError
from kube_flask.chaos.targets.kind import KindTarget
from kube_flask.images import builder
from kube_flask.synth.settings import RELEASE

ROOT = Path(__file__).parent.parent
BUILD = ROOT / "build"
LOGS = BUILD / "e2e-logs"
REPORT = BUILD / "e2e-report.json"
REPORTED_FIGURES = "gap", "rto", "redundancy", "lateness", "steal", "acknowledged"
"""A measurement from a chaos experiment goes into the test report if its name contains one of these words."""
LOGS_EVERY_S = 10.0
"""Reading every pod's log each second costs a slow machine a fifth of a core, which a failover then lacks."""
COUNTED_IN_LOGS = {"promotions", "failovers", "removals"}
"""Experiments with these bounds keep the short interval, because a deleted pod's unread lines are lost."""
LATE_FIXTURES = "versions", "recorded", "writers", "held"
"""Tests that use these fixtures run after all others. The earlier a fixture is listed, the later its tests run.

Tests that fill a pooler's connection slots come first among them, then tests that inject faults, then tests that
reinstall the platform. Filling a pooler disturbs other tests, because pgpool then keeps a hundred child processes for
two minutes.
"""
MULTI_NODE = pytest.mark.only_on("kind")
"""Marks tests that break a Kubernetes node or the network between nodes, and so need a multi-node cluster."""
TARGET = pytest.StashKey[KindTarget]()
REPORTS = pytest.StashKey[list[pytest.TestReport]]()
Measured = Callable[[str, object], None]
Recorded = Callable[..., AbstractContextManager[Recording]]
"""The type of the `recorded` fixture. It takes an experiment or its name, then the checkers expected to fail."""


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--preset", choices=PRESETS, default="kind", help="which kind cluster to test (default: kind)"
    )
    parser.addoption(
        "--results",
        type=Path,
        metavar="FILE",
        help="also add each result, with its release and commit, to this JSON file",
    )
    parser.addoption(
        "--runs",
        type=int,
        default=1,
        help="how often the tests that measure downtime repeat their fault or switch",
    )
    parser.addoption(
        "--inject",
        action="append",
        metavar="NAMESPACE",
        help="add containers, volumes and variables to this namespace's new pods, as a webhook does",
    )
    parser.addoption("--old-chart", type=Path, help="Bitnami's postgresql-ha chart, for e2e/bitnami")
    for name in ("postgresql", "pgpool"):
        parser.addoption(f"--old-{name}-image", metavar="REGISTRY/NAME:TAG", help="an image for that chart")


def pytest_configure(config: pytest.Config) -> None:
    """Reject an unreadable results file now, rather than after hours of tests."""
    if path := config.getoption("results"):
        try:
            kept(path)
        except ResultsError as error:
            pytest.exit(str(error), 1)


@pytest.hookimpl(tryfirst=True)
def pytest_runtestloop(session: pytest.Session) -> None:
    """Save each result immediately, because the whole suite takes hours."""
    config = session.config
    if config.option.collectonly or not session.items:
        return

    def version() -> str:
        target = config.stash.get(TARGET, None)
        return target.facts().version if target else RELEASE

    REPORT.unlink(missing_ok=True)
    config.pluginmanager.register(Recorder(REPORT, version), "e2e-report")
    if path := config.getoption("results"):
        code = deployed_code(settings_of(config), config.get_terminal_writer().line)
        config.pluginmanager.register(Recorder(path, version, code), "e2e-results")


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    """Deselect tests whose `only_on` marker excludes this preset, and move disruptive tests to the end."""
    preset = config.getoption("preset")
    only = {item: item.get_closest_marker("only_on") for item in items}
    kept = [item for item, mark in only.items() if mark is None or preset in mark.args]
    config.hook.pytest_deselected(items=[item for item in only if item not in kept])
    items[:] = sorted(
        kept, key=lambda item: [name in getattr(item, "fixturenames", ()) for name in LATE_FIXTURES]
    )


def settings_of(config: pytest.Config) -> Settings:
    """Return the test cluster's settings, with the major version of PostgreSQL that `up` deployed on it."""
    found = for_preset(Settings(root=ROOT, cache=cache_dir(os.environ)), config.getoption("preset"))
    major = builder.loaded_major(found)
    options = () if major == found.major else ("--set", f"postgres.version={major}")
    return replace(found, major=major, synth=options)


@pytest.fixture(scope="session")
def settings(pytestconfig: pytest.Config) -> Settings:
    return settings_of(pytestconfig)


@pytest.fixture(scope="session")
def kubectl(settings: Settings) -> Kubectl:
    return Kubectl(settings)


@pytest.fixture(scope="session", autouse=True)
def _injector(pytestconfig: pytest.Config, request: pytest.FixtureRequest) -> Iterator[None]:
    with ExitStack() as stack:
        if namespaces := pytestconfig.getoption("inject"):
            folder = request.getfixturevalue("tmp_path_factory").mktemp("injector")
            stack.enter_context(injecting(request.getfixturevalue("kubectl"), namespaces, folder))
        yield


@pytest.fixture(scope="session")
def _cluster(settings: Settings) -> Iterator[None]:
    """Create and later delete the cluster for the single-node preset. Other presets use the cluster of `make up`."""
    with ExitStack() as stack:
        if settings.preset == "single-node":
            try:
                stack.enter_context(as_documented(settings))
            except (AssertionError, StepFailed) as error:
                pytest.exit(f"The single-node commands of docs/how-to/install.md failed: {error}", 1)
        yield


@pytest.fixture(scope="session")
def target(pytestconfig: pytest.Config, settings: Settings, _cluster: None) -> Iterator[KindTarget]:
    if pytestconfig.getoption("kubeconfig"):
        pytest.exit("--kubeconfig is not supported: `pytest e2e` tests the cluster that --preset names.", 1)
    allow_many_connections()
    shutil.rmtree(LOGS, ignore_errors=True)
    with ExitStack() as stack:
        try:
            target = stack.enter_context(KindTarget(settings))
            wait_healthy(target)
        except TargetError as error:
            pytest.exit(str(error), 1)
        except AssertionError as error:
            pytest.exit(f"The platform must be healthy before the tests start: {error}", 1)
        pytestconfig.stash[TARGET] = target
        yield target


@contextmanager
def checked_afterwards(target: KindTarget, kubectl: Kubectl) -> Iterator[None]:
    """After the block, wait until the platform is healthy, and assert that no pgpool process has crashed."""
    since = since_now()
    yield
    wait_healthy(target)
    assert crashes(kubectl, since) == [], "a pgpool child process crashed, which closes its client's session"


@pytest.fixture(scope="module")
def _module_leaves_it_healthy(target: KindTarget, kubectl: Kubectl) -> Iterator[None]:
    with checked_afterwards(target, kubectl):
        yield


@pytest.fixture(autouse=True)
def _leaves_it_healthy(
    request: pytest.FixtureRequest, target: KindTarget, kubectl: Kubectl
) -> Iterator[None]:
    """The check takes two seconds, so a module's short tests share one if they inject no fault."""
    if request.node.get_closest_marker("no_faults") and not request.node.get_closest_marker("full"):
        request.getfixturevalue("_module_leaves_it_healthy")
        yield
    else:
        with checked_afterwards(target, kubectl):
            yield


@pytest.fixture
def measured(record_property: Measured) -> Measured:
    """Records a figure in build/e2e-report.json."""
    return record_property


@pytest.fixture
def recorded(request: pytest.FixtureRequest, target: KindTarget, measured: Measured) -> Recorded:
    """A context manager that runs an experiment's clients and observers, and checks their history on exit."""
    folder = BUILD / "e2e" / folder_of(request.node.nodeid)

    @contextmanager
    def record(experiment: str | Experiment, *expected: str) -> Iterator[Recording]:
        path = folder / f"{time.strftime('%Y%m%d-%H%M%S')}.jsonl"
        if isinstance(experiment, str):
            experiment = load(experiment).slowed(SHARE_TESTED)
        target.logs_every_s = LOGS_S if COUNTED_IN_LOGS & experiment.bounds.keys() else LOGS_EVERY_S
        with recording(target, experiment, path) as live:
            live.wait_steady()
            yield live
        verdict = judge(stream(path))
        for name, figure in verdict.figures.items():
            if any(part in name for part in REPORTED_FIGURES):
                measured(name, round(figure, 3))
        assert verdict.valid, f"the history {path} is inconclusive: {verdict.invalid_because}"
        assert [found for found in verdict.findings if found.checker not in expected] == [], path

    return record


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item: pytest.Item) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Report each failure immediately, because the whole suite takes hours."""
    report = yield
    config, reports = item.config, item.config.stash.setdefault(REPORTS, [])
    reports.append(report)
    target = config.stash.get(TARGET, None)
    if report.failed and target:
        saved_in = save_diagnostics(
            Kubectl(settings_of(config)), target.facts().members, LOGS / folder_of(item.nodeid)
        )
        report.sections.append(("saved diagnostics", f"logs and events of all pods: {saved_in}"))
        crash = getattr(report.longrepr, "reprcrash", None)
        why = crash.message.splitlines()[0] if crash else report.when
        config.get_terminal_writer().line(f"\n{item.nodeid} failed: {why}")
    return report


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    target, reports = config.stash.get(TARGET, None), config.stash.get(REPORTS, [])
    if target is None or not reports:
        return
    terminalreporter.section("measured")
    for report in reports:
        if report.when == "call":
            for name, value in report.user_properties:
                terminalreporter.write_line(f"{report.nodeid.rsplit('::', 1)[-1]}: {name} = {value}")
