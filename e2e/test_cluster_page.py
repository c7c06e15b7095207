"""The /cluster page during a failover, rendered in Chromium at desktop and phone sizes."""

from collections.abc import Iterator
from pathlib import Path

import pytest
import requests

from e2e.conftest import BUILD
from e2e.support.browser import Browser, browser
from e2e.support.kubectl import Kubectl
from e2e.support.planned_work import injected
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = pytest.mark.todo

DESKTOP, PHONE = (1000, 900), (390, 844)
HEALED_S = 60
PRIMARY = "document.querySelector('#state').dataset.primary"
NEWEST = "document.querySelector('#failovers [data-leader]')?.dataset.leader"
OVERFLOW = "document.documentElement.scrollWidth - document.documentElement.clientWidth"
PICTURES = BUILD / "e2e" / "cluster-page"


@pytest.fixture
def page(settings: Settings) -> Iterator[Browser]:
    with browser() as opened:
        opened.do("url", url=f"{settings.url}/cluster")
        yield opened


def test_the_page_lists_instances_but_no_pod_addresses(settings: Settings, target: KindTarget) -> None:
    text = requests.get(f"{settings.url}/cluster", timeout=10).text
    assert all(instance in text for instance in target.facts().members)
    addresses = [pod.ip for name in ("postgres", "pgpool") for pod in target.access.kube.pods(name)]
    assert addresses
    assert [address for address in addresses if address in text] == []


@pytest.mark.full
def test_the_page_shows_a_failover_without_a_reload(
    page: Browser, target: KindTarget, kubectl: Kubectl
) -> None:
    page.size(*DESKTOP)
    lost = page.value(PRIMARY)
    assert lost
    pictures = iter(range(1000))

    def probe() -> str:
        path: Path = PICTURES / f"desk-{next(pictures):03}.png"
        page.picture(path)
        return page.value(PRIMARY)

    # The cordon keeps the lost instance from returning and resuming while the election is held up.
    node = kubectl.get("pod", lost)["spec"]["nodeName"]
    kubectl("cordon", node)
    try:
        # A failover can fit between two of the page's polls, so a voter hangs until the page shows no primary.
        with injected(target, "agent-paused", max(set(target.facts().members) - {lost})):
            target.fault("pod-lost", lost).inject()
            eventually(probe, lambda primary: primary == "", within=HEALED_S)
        now = eventually(probe, lambda primary: primary not in ("", lost), within=HEALED_S)
    finally:
        kubectl("uncordon", node)
    eventually(lambda: page.value(NEWEST), lambda name: name == now, within=HEALED_S)
    page.picture(PICTURES / "healed.png")
    page.size(*PHONE)
    page.picture(PICTURES / "phone.png")
    assert page.value(OVERFLOW) <= 0
