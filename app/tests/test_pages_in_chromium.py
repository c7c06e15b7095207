"""The todo pages keep the user's text and place, in a real browser."""

from collections.abc import Iterator
from typing import Any

import pytest
from flask import Flask
from playwright.sync_api import Browser, Page, expect
from sqlalchemy import text

from app.tests.browsing import opened
from app.tests.conftest import engine
from app.tests.test_pages import add_many

pytestmark = pytest.mark.full


@pytest.fixture
def app(on_sqlite: Any) -> Iterator[Flask]:
    app = on_sqlite()
    yield app
    engine(app).dispose()


@pytest.fixture
def page(browser: Browser, app: Flask) -> Iterator[Page]:
    with opened(browser, app) as tab:
        yield tab


def stored(app: Flask) -> list[tuple[str, str]]:
    return [(todo["title"], todo["text"]) for todo in app.test_client().get("/api/todos").get_json()["todos"]]


def paste(page: Page, field: str, value: str) -> None:
    page.locator(field).clear()
    page.keyboard.insert_text(value)


def add(page: Page, title: str, details: str = "") -> None:
    page.goto("/new")
    paste(page, "#title", title)
    paste(page, "#text", details)
    page.get_by_role("button", name="Add todo").click()


def notice(page: Page, message: str) -> None:
    expect(page.locator(".notice")).to_contain_text(message)
    page.wait_for_load_state()


@pytest.mark.parametrize("length", [12_009, 300_000])
def test_a_long_paste_is_kept_and_refused(page: Page, app: Flask, length: int) -> None:
    add(page, "t" * 250, "d" * length)
    for field, typed in (("#title", 250), ("#text", length)):
        assert len(page.input_value(field)) == typed
        assert f"has {typed}" in page.eval_on_selector(field, "field => field.validationMessage")
    assert stored(app) == []
    paste(page, "#title", "🎉" * 150)
    paste(page, "#text", "short")
    page.get_by_role("button", name="Add todo").click()
    notice(page, "Todo added.")
    assert stored(app) == [("🎉" * 150, "short")]


def test_a_long_paste_is_kept_without_javascript(browser: Browser, app: Flask) -> None:
    with opened(browser, app, java_script_enabled=False) as page:
        add(page, "t" * 250, "d" * 12_009)
        expect(page.locator("#text-error")).to_contain_text("has 12009")
        assert (len(page.input_value("#title")), len(page.input_value("#text"))) == (250, 12_009)
    assert stored(app) == []


def test_two_tabs_keep_each_others_changes(page: Page, app: Flask) -> None:
    add(page, "Title", "Two\nlines")
    notice(page, "Todo added.")
    tabs = page, page.context.new_page(), page.context.new_page()
    for tab in tabs:
        tab.goto("/1/edit")
    for tab, field, value in ((tabs[0], "#text", "First"), (tabs[1], "#title", "Second")):
        paste(tab, field, value)
        tab.get_by_role("button", name="Save").click()
        notice(tab, "Changes saved.")
    paste(tabs[2], "#text", "Third")
    tabs[2].get_by_role("button", name="Save").click()
    expect(tabs[2].locator("#text-error")).to_contain_text("First")
    assert stored(app) == [("Second", "First")]
    tabs[2].get_by_role("button", name="Save").click()
    notice(tabs[2], "Changes saved.")
    assert stored(app) == [("Second", "Third")]


def test_the_edit_of_a_deleted_todo_can_be_added(page: Page, app: Flask) -> None:
    add_many(app, 1)
    page.goto("/1/edit")
    paste(page, "#text", "Typed")
    app.test_client().delete("/api/todos/1")
    page.get_by_role("button", name="Save").click()
    notice(page, "was deleted while you edited it")
    page.get_by_role("button", name="Add todo").click()
    notice(page, "Todo added.")
    assert stored(app) == [("x", "Typed")]


def test_an_old_confirmation_spares_a_newer_todo(page: Page, app: Flask) -> None:
    add_many(app, 1)
    page.goto("/1/delete")
    app.test_client().delete("/api/todos/1")
    assert app.test_client().post("/api/todos", json={"title": "Newer"}).get_json()["todo_id"] == 1
    page.get_by_role("button", name="Delete").click()
    notice(page, "That todo has been deleted.")
    assert stored(app) == [("Newer", "")]


def test_a_stored_todo_is_confirmed_although_the_list_fails(
    browser: Browser, app: Flask, away: Flask
) -> None:
    def list_without_database(environ: dict[str, Any], start_response: Any) -> Any:
        return (away if environ["PATH_INFO"] == "/" else app)(environ, start_response)

    with opened(browser, list_without_database) as page:
        add(page, "Once")
        notice(page, "Todo added.")
        expect(page.locator("main")).to_contain_text("The list cannot be shown")
        expect(page.locator("main")).not_to_contain_text("try again")
    assert stored(app) == [("Once", "")]


def test_a_wait_for_the_database_is_explained(browser: Browser, on_postgresql: Any) -> None:
    app = on_postgresql()
    with opened(browser, app) as page, engine(app).connect() as blocker:
        shown: list[str] = []

        def note(message: Any) -> None:
            shown.append(message.text)
            if len(shown) == 3:
                blocker.execute(text("COMMIT"))

        page.goto("/new")
        # Playwright cannot query a page that is waiting for its successor.
        page.on("console", note)
        page.evaluate(
            "new MutationObserver(() => console.log(wait.textContent)).observe(wait, {childList: true})"
        )
        blocker.execute(text("BEGIN; LOCK todos"))
        paste(page, "#title", "Patient")
        page.get_by_role("button", name="Add todo").click()
        notice(page, "Todo added. The database took ")
    assert shown[0] == "Saving…"
    assert "s. During a failover" in shown[1]
    assert stored(app) == [("Patient", "")]
    engine(app).dispose()


@pytest.mark.parametrize(
    ("clicks", "focused"),
    [
        (["Edit", "Save"], 36),
        (["Edit", "Cancel"], 36),
        (["Delete", "Keep it"], 36),
        (["Delete", "Delete"], 34),
        (["Mark"], 34),
    ],
)
def test_the_user_comes_back_to_the_same_place(
    page: Page, app: Flask, clicks: list[str], focused: int
) -> None:
    add_many(app, 100)
    page.goto("/?show=open&after=60")
    row = page.locator('[data-id="36"]')
    row.evaluate("row => scrollBy(0, row.getBoundingClientRect().top - 200)")
    for scope, name in zip((row, page), clicks, strict=False):
        scope.get_by_role("link", name=name).or_(scope.get_by_role("button", name=name)).click()
    page.wait_for_url("/?show=open&after=60&at=36")
    row = page.locator(f'[data-id="{focused}"]')
    expect(row).to_be_focused()
    assert row.bounding_box()["y"] == pytest.approx(200, abs=2)
    page.keyboard.press("Tab")
    expect(row.get_by_role("button")).to_be_focused()


def test_the_list_is_usable_on_a_phone(page: Page, app: Flask) -> None:
    add(page, "Long", "line\n" * 500)
    notice(page, "Todo added.")
    add(page, "Pasted\ttab", "if x:\n    y")
    notice(page, "Todo added.")
    assert stored(app)[0] == ("Pasted\ttab", "if x:\n    y")
    short, long = page.locator(".todos li").all()
    assert short.locator("p").inner_text() == "if x:\n    y"
    assert long.bounding_box()["height"] < 300
    long.locator("summary").click()
    assert long.locator("p").inner_text().count("line") == 500
    button = short.get_by_role("button").bounding_box()
    assert min(button["width"], button["height"]) >= 44
    assert page.evaluate("document.documentElement.scrollWidth <= innerWidth")


def test_back_after_a_delete_shows_the_list(page: Page, app: Flask) -> None:
    add_many(app, 1)
    page.goto("/")
    page.get_by_role("link", name="Delete").click()
    page.get_by_role("button", name="Delete").click()
    notice(page, "Todo deleted.")
    page.go_back()
    notice(page, "That todo has been deleted.")
