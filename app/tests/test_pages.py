import html
import re
from collections.abc import Callable

import pytest
from flask import Flask
from flask.testing import FlaskClient
from sqlalchemy import insert, text

from app import edits, todos
from app.db import transaction
from app.models import Todo


def add(client: FlaskClient, title: str, text: str = "") -> None:
    assert client.post("/new", data={"title": title, "text": text}).status_code == 303


def add_many(app: Flask, number: int) -> None:
    with app.app_context(), transaction() as session:
        session.execute(
            insert(Todo).values([{"title": "x", "done": index % 2 == 0} for index in range(number)])
        )


def form_of(page: str) -> tuple[str, dict[str, str]]:
    """Return the address and the hidden fields of the page's first form."""
    action = re.findall(r'<form [^>]*action="(.*?)"', page)[0]
    return html.unescape(action), dict(re.findall(r'type="hidden" name="(.*?)" value="(.*?)"', page))


def test_an_empty_list_offers_to_add_the_first_todo(client: FlaskClient) -> None:
    page = client.get("/").text
    assert "Nothing to do yet." in page
    assert "Add the first todo" in page


def test_the_form_for_a_new_todo_is_empty(client: FlaskClient) -> None:
    page = client.get("/new").text
    assert '<input id="title" name="title" value=""' in page
    assert "error" not in page


def test_a_new_todo_is_listed_and_its_notice_is_shown_once(client: FlaskClient) -> None:
    page = client.post("/new", data={"title": "Buy milk", "text": "two"}, follow_redirects=True).text
    assert "Buy milk" in page
    assert "Todo added." in page
    assert "Todo added." not in client.get("/").text


def test_what_people_type_is_escaped(client: FlaskClient) -> None:
    add(client, "<script>alert(1)</script>", "<b>")
    page = client.get("/").text
    assert "<script>" not in page
    assert "&lt;script&gt;" in page


@pytest.mark.parametrize("path", ["/new", "/1/edit"])
def test_an_error_is_shown_at_its_field_and_the_input_is_kept(client: FlaskClient, path: str) -> None:
    add(client, "Buy milk")
    answer = client.post(path, data={"title": " ", "text": "kept\r\nline"})
    assert answer.status_code == 400
    assert 'id="title-error">The title must not be empty.<' in answer.text
    assert 'aria-describedby="title-error"' in answer.text
    assert "kept" in answer.text


def test_editing_shows_and_changes_the_todo(client: FlaskClient) -> None:
    add(client, "Buy milk", "two")
    assert 'value="Buy milk"' in client.get("/1/edit").text
    page = client.post("/1/edit", data={"title": "Buy bread", "text": ""}, follow_redirects=True).text
    assert "Buy bread" in page
    assert "Buy milk" not in page
    assert "Changes saved." in page


def test_marking_a_todo_as_done_is_idempotent(client: FlaskClient) -> None:
    add(client, "Buy milk")
    for _ in range(2):
        page = client.post("/1/done", data={"done": "1"}, follow_redirects=True).text
    assert 'class="done"' in page
    assert "Marked as done." in page
    page = client.post("/1/done", data={"done": "0"}, follow_redirects=True).text
    assert 'class="done"' not in page


def test_done_requires_a_valid_state(client: FlaskClient) -> None:
    add(client, "Buy milk")
    assert "must be 1 or 0" in client.post("/1/done").text


def test_deleting_needs_a_confirmation(client: FlaskClient) -> None:
    add(client, "Buy milk")
    assert "Delete this todo?" in client.get("/1/delete").text
    page = client.post("/1/delete", follow_redirects=True).text
    assert "Todo deleted." in page
    assert "Buy milk" not in page


def test_the_filters_select_and_count_todos(client: FlaskClient) -> None:
    add(client, "Buy milk")
    add(client, "Sleep")
    client.post("/1/done", data={"done": "1"})
    assert 'Open <span class="count">1</span>' in client.get("/").text
    assert "Sleep" not in client.get("/?show=done").text
    assert "Buy milk" not in client.get("/?show=open").text


def test_the_filter_is_kept_after_a_change(client: FlaskClient) -> None:
    add(client, "Buy milk")
    answer = client.post("/1/done?show=open&after=7", data={"done": "1"})
    assert answer.location == "/?show=open&after=7&at=1"
    assert "All done." in client.get("/?show=open").text


def test_older_todos_are_on_the_next_page(client: FlaskClient) -> None:
    for number in range(1, 23):
        add(client, f"todo {number}.")
    assert "todo 2." not in client.get("/").text
    older = client.get("/?after=3").text
    assert "todo 2." in older
    assert "todo 3." not in older


@pytest.mark.parametrize("query", ["?after=x", "?after=-1", "?after=99999999999", "?show=%00", "?after=1"])
def test_an_invalid_query_string_still_shows_the_list(client: FlaskClient, query: str) -> None:
    assert client.get("/" + query).status_code == 200


@pytest.mark.parametrize("path", ["/0/edit", "/7/edit", "/7/delete", f"/{10**25}/edit"])
def test_a_link_to_a_missing_todo_leads_to_the_list(client: FlaskClient, path: str) -> None:
    assert "That todo has been deleted." in client.get(path, follow_redirects=True).text


@pytest.mark.parametrize("path", ["/1/edit", "/1/delete", "/"])
def test_a_form_does_not_change_a_later_todo_with_the_same_id(
    app: Flask, client: FlaskClient, path: str
) -> None:
    add(client, "Buy milk")
    action, hidden = form_of(client.get(path).text)
    client.delete("/api/todos/1")
    with app.app_context(), transaction() as session:
        later = todos.add(session, {"todo_id": 1, "title": "Later"}).to_json()
    answer = client.post(action, data=hidden | {"title": "Typed", "done": "1"}, follow_redirects=True)
    assert re.search("has been deleted|was deleted while", answer.text)
    assert client.get("/api/todos/1").json == later


@pytest.mark.parametrize(
    ("typed", "stored", "changes"),
    [("old", "old", {}), ("old", "theirs", {}), ("mine", "old", {"text": "mine"}), ("same", "same", {})],
)
def test_only_a_field_that_the_user_changed_is_stored(
    typed: str, stored: str, changes: dict[str, str]
) -> None:
    assert edits.merge(edits.digests({"text": "old"}), {"text": typed}, {"text": stored}) == changes


def test_a_conflict_stores_nothing_until_the_user_has_seen_it(client: FlaskClient) -> None:
    add(client, "Buy milk", "one")
    page, typed = client.get("/1/edit").text, {"title": "Buy milk", "text": "mine"}
    for theirs in ("two", "three"):
        stored = client.patch("/api/todos/1", json={"title": "Their title", "text": theirs}).json
        action, hidden = form_of(page)
        answer = client.post(action, data=hidden | typed)
        page = answer.text
        assert (answer.status_code, f'"theirs">{theirs}<' in page, "mine</textarea>" in page) == (
            409,
            True,
            True,
        )
        assert client.get("/api/todos/1").json == stored
    action, hidden = form_of(page)
    for _ in range(2):
        assert client.post(action, data=hidden | typed).status_code == 303
    assert client.get("/api/todos/1").json == stored | {"text": "mine"}


def test_too_many_todos_are_not_counted(app: Flask, client: FlaskClient) -> None:
    add_many(app, todos.COUNTED)
    assert re.findall('"count">(.*?)<', client.get("/").text) == ["1000", "500", "500"]
    add(client, "One more")
    assert re.findall('"count">(.*?)<', client.get("/").text) == ["1000+"]


@pytest.mark.full
def test_the_list_reads_a_bounded_number_of_rows(on_postgresql: Callable[[], Flask]) -> None:
    with on_postgresql().app_context(), transaction() as session:
        session.execute(text("INSERT INTO todos (title) SELECT 'x' FROM generate_series(1, 100000)"))
        session.execute(text("ANALYZE todos"))
        rows_read = text(
            "SELECT seq_tup_read + idx_tup_fetch FROM pg_stat_xact_user_tables WHERE relname = 'todos'"
        )
        before = session.scalar(rows_read)
        todos.counts(session)
        todos.page(session, limit=20)
        assert todos.COUNTED < session.scalar(rows_read) - before < 2 * todos.COUNTED


@pytest.mark.parametrize(
    ("query", "newer"),
    [
        ("after=21", "/?after=41"),
        ("after=41", "/?after=61"),
        ("after=61", "/"),
        ("show=open&after=2", "/?show=open&after=42"),
    ],
)
def test_newer_leads_to_the_page_before(app: Flask, client: FlaskClient, query: str, newer: str) -> None:
    add_many(app, 80)
    assert f'href="{html.escape(newer)}">Newer<' in client.get(f"/?{query}").text


def test_a_quick_change_reports_no_wait(client: FlaskClient) -> None:
    client.set_cookie("notice", "added")
    client.set_cookie("waited", "1")
    assert ">Todo added.<" in client.get("/").text


def test_a_forged_notice_is_not_shown(client: FlaskClient) -> None:
    client.set_cookie("notice", "<b>you won")
    page = client.get("/").text
    assert 'role="status"' not in page
    assert "you won" not in page


def test_pages_load_nothing_from_elsewhere(client: FlaskClient) -> None:
    answer = client.get("/")
    assert "http://" not in answer.text
    assert "https://" not in answer.text
    assert "default-src 'none'" in answer.headers["Content-Security-Policy"]
    with client.get("/static/style.css") as style:
        assert style.status_code == 200
