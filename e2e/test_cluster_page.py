"""The demo's pages during a failover, in Chromium."""

import re
import uuid

import pytest
import requests
from playwright.sync_api import expect

from e2e.conftest import BUILD
from e2e.support.browser import PHONE, chromium
from e2e.support.kubectl import Kubectl
from e2e.support.planned_work import injected
from e2e.support.waiting import eventually
from kube_flask.base.settings import Settings
from kube_flask.chaos.target import MARK
from kube_flask.chaos.targets.kind import KindTarget

pytestmark = pytest.mark.todo

PICTURES = BUILD / "e2e" / "cluster-page"


def test_the_page_lists_instances_but_no_pod_addresses(settings: Settings, target: KindTarget) -> None:
    text = eventually(
        lambda: requests.get(f"{settings.url}/cluster", timeout=10).text,
        lambda page: 'data-state="healthy"' in page,
        within=60,
    )
    assert set(re.findall(r'data-member="(.*?)"', text)) == set(target.facts().members)
    addresses = [pod.ip for name in ("postgres", "pgpool") for pod in target.access.kube.pods(name)]
    assert addresses
    assert [address for address in addresses if address in text] == []


@pytest.mark.full
def test_the_pages_go_through_a_failover(settings: Settings, target: KindTarget, kubectl: Kubectl) -> None:
    title = f"{MARK}-{uuid.uuid4()}"
    with chromium() as browser:
        context = browser.new_context(base_url=settings.url, viewport=PHONE)
        cluster, form = context.new_page(), context.new_page()
        form.goto("/new")
        form.fill("#title", title)
        cluster.goto("/cluster")
        state = cluster.locator("#state")
        expect(state).to_have_attribute("data-state", "healthy")
        lost = state.get_attribute("data-primary")
        cluster.focus("#pause")

        # The cordon keeps the lost instance from returning and resuming while the election is held up.
        node = kubectl.get("pod", lost)["spec"]["nodeName"]
        kubectl("cordon", node)
        try:
            # A failover can fit between two of the page's polls, so a voter hangs until the page shows no primary.
            with injected(target, "agent-paused", max(set(target.facts().members) - {lost})):
                target.fault("pod-lost", lost).inject()
                expect(state).to_have_attribute("data-primary", "")
                expect(state).not_to_have_attribute("data-state", "healthy")
                form.get_by_role("button", name="Add todo").click(no_wait_after=True)
                # Long enough for the application to mention the wait.
                cluster.wait_for_timeout(2500)
            expect(form.locator(".notice")).to_contain_text("Todo added. The database took ")
            expect(form.get_by_role("heading", name=title)).to_have_count(1)
            expect(state).to_have_text(re.compile(f"Degraded.*{lost} does not answer"))
            elected = state.get_attribute("data-primary")
            cluster.screenshot(path=PICTURES / "degraded.png")
        finally:
            kubectl("uncordon", node)

        expect(cluster.locator("#failovers p").first).to_contain_text(f"Failover from {lost} to {elected}")
        expect(state).to_have_attribute("data-state", "healthy", timeout=180_000)
        expect(cluster.locator("#pause")).to_be_focused()
        cluster.screenshot(path=PICTURES / "healed.png")
        assert cluster.evaluate("document.documentElement.scrollWidth <= innerWidth")
