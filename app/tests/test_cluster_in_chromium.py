"""The /cluster page in a real browser: it follows the agents, says when it is outdated, and recovers."""

import re
import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import pytest
from playwright.sync_api import Browser, Page, expect
from werkzeug.exceptions import BadGateway

from app.tests.browsing import opened
from app.tests.fake_agents import FakeAgents, failover, instance, pooler, primary

pytestmark = pytest.mark.full


@dataclass
class Proxy:
    """Passes requests to a WSGI application that a test can replace."""

    backend: Callable[..., Any]

    def __call__(self, environ: Any, start_response: Any) -> Any:
        return self.backend(environ, start_response)


@pytest.fixture
def proxy(agents: FakeAgents) -> Proxy:
    agents.failovers = [failover(4, kind="switchover", previous="postgres-2", leader="postgres-0")]
    return Proxy(agents.application())


@pytest.fixture
def page(browser: Browser, proxy: Proxy) -> Iterator[Page]:
    with opened(browser, proxy) as tab:
        tab.goto("/cluster")
        banner(tab, "healthy", "postgres-0 is primary.")
        yield tab


def banner(page: Page, state: str, message: str) -> None:
    expect(page.locator(f'#state[data-state="{state}"]')).to_contain_text(message)


def test_the_page_follows_a_failover_and_keeps_the_focus(page: Page, agents: FakeAgents) -> None:
    for _ in range(3):
        page.keyboard.press("Tab")
    agents.statuses |= {
        "postgres-0": None,
        "postgres-1": instance("postgres-1"),
        "postgres-2": instance("postgres-2"),
    }
    banner(page, "down", "There is no primary.")
    agents.failovers = [failover(7, kind="failover", previous="postgres-0"), *agents.failovers]
    agents.statuses |= {
        "postgres-1": primary("postgres-1", "postgres-2", epoch=7),
        "postgres-2": instance("postgres-2", source="postgres-1"),
        "pgpool0": pooler("aaaaa", "postgres-1"),
        "pgpool1": None,
    }
    banner(page, "degraded", "postgres-1 is primary. postgres-0 does not answer. A pooler does not answer.")
    expect(page.locator("#failovers p")).to_have_text(
        [
            "Failover from postgres-0 to postgres-1 in 1.0 s 15 Jan, 08:00:07 UTC",
            "Switchover from postgres-2 to postgres-0 in 1.0 s 15 Jan, 08:00:04 UTC",
        ]
    )
    expect(page.get_by_role("button", name="Pause")).to_be_focused()
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")


@pytest.mark.parametrize("is_other_pod", [False, True])
def test_late_answers_leave_the_last_facts(
    page: Page, proxy: Proxy, agents: FakeAgents, is_other_pod: bool
) -> None:
    agents.hung = set(agents.statuses)
    if is_other_pod:
        proxy.backend = agents.application()
    banner(page, "unknown", "answer from")
    expect(page.locator("[data-member]")).to_have_count(3)
    expect(page.locator("#failovers li[data-epoch]")).to_have_count(1)
    agents.released.set()
    banner(page, "healthy", "postgres-0 is primary.")
    expect(page.locator(".late")).to_have_count(0)


@pytest.mark.parametrize("fault", ["hangs", "502"])
def test_an_outdated_page_says_so_and_recovers(page: Page, proxy: Proxy, fault: str) -> None:
    working, ended = proxy.backend, threading.Event()

    def broken(environ: Any, start_response: Any) -> Any:
        if fault == "hangs":
            ended.wait()
        return BadGateway()(environ, start_response)

    proxy.backend = broken
    try:
        banner(page, "unknown", "Not updated for ")
        proxy.backend = working
        banner(page, "healthy", "postgres-0 is primary.")
    finally:
        ended.set()


def test_a_paused_page_says_so(page: Page, agents: FakeAgents) -> None:
    page.get_by_role("button", name="Pause").click()
    at = page.inner_text("#at")
    agents.statuses["pgpool1"] = None
    expect(page.locator("#state")).to_have_text(re.compile(r"Paused\. Not updated for ([4-9]|\d\d) s\."))
    assert page.inner_text("#at") == at
    page.get_by_role("button", name="Resume").click()
    banner(page, "degraded", "A pooler does not answer.")
