"""Creates, edits and deletes a todo, through the HTML pages and through the JSON API."""

import re
import uuid

import pytest
import requests

from kube_flask.base.settings import Settings
from kube_flask.chaos.target import MARK
from kube_flask.chaos.targets.kind import KindTarget

WAIT_S = 10

pytestmark = pytest.mark.no_faults


@pytest.fixture
def base(target: KindTarget) -> str:
    todo = target.access.clients.addresses.todo
    return f"http://{todo.host}:{todo.port}"


@pytest.fixture
def title() -> str:
    return f"{MARK}-{uuid.uuid4()}"


def test_a_todo_can_be_managed_through_the_pages(base: str, title: str) -> None:
    with requests.Session() as browser:
        added = browser.post(f"{base}/new", data={"title": title, "text": "by page"}, timeout=WAIT_S)
        assert (added.status_code, title in added.text) == (200, True)
        number = re.search(rf'/(\d+)/edit[^"]*">Edit<span class="hidden"> “{title}”', added.text)
        assert number, "the list has no link to edit the new todo"
        todo = f"{base}/{number[1]}"
        edited = browser.post(f"{todo}/edit", data={"title": f"{title}, edited", "text": ""}, timeout=WAIT_S)
        assert f"{title}, edited" in edited.text
        browser.post(f"{todo}/done", data={"done": "1"}, timeout=WAIT_S)
        assert title in browser.get(f"{base}/?show=done", timeout=WAIT_S).text
        browser.post(f"{todo}/delete", timeout=WAIT_S)
        assert title not in browser.get(base, timeout=WAIT_S).text


def test_a_todo_can_be_managed_through_the_api(base: str, title: str) -> None:
    created = requests.post(f"{base}/api/todos", json={"title": title, "text": "by API"}, timeout=WAIT_S)
    assert created.status_code == 201
    url = f"{base}/api/todos/{created.json()['todo_id']}"
    assert requests.get(url, timeout=WAIT_S).json() == created.json()
    changed = requests.patch(url, json={"done": True}, timeout=WAIT_S)
    assert (changed.status_code, changed.json()) == (200, created.json() | {"done": True})
    assert requests.delete(url, timeout=WAIT_S).status_code == 204
    assert requests.get(url, timeout=WAIT_S).status_code == 404


def test_bad_input_is_refused_with_an_error_message(base: str) -> None:
    answer = requests.post(f"{base}/api/todos", json={"title": ""}, timeout=WAIT_S)
    assert (answer.status_code, "title" in answer.text) == (400, True)


def test_the_application_is_reachable_at_the_printed_url(settings: Settings) -> None:
    assert "<html" in requests.get(settings.url, timeout=WAIT_S).text


@pytest.mark.parametrize("path", ["/healthz", "/readyz"])
def test_the_health_probes_succeed(base: str, path: str) -> None:
    assert requests.get(f"{base}{path}", timeout=WAIT_S).status_code == 200
