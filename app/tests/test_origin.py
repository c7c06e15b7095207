import pytest
from flask.testing import FlaskClient

from app.origin import foreign


@pytest.mark.parametrize(
    ("method", "site", "origin", "refused"),
    [
        ("GET", "cross-site", "https://evil.example", False),
        ("POST", "same-origin", None, False),
        ("POST", "none", None, False),
        ("POST", "cross-site", None, True),
        ("POST", "same-site", "http://todo.example:8080", True),
        ("POST", None, "http://todo.example:8080", False),
        ("POST", None, "https://todo.example:8080", False),
        ("POST", None, "http://todo.example", True),
        ("POST", None, "https://evil.example", True),
        ("DELETE", None, "null", True),
        ("PATCH", None, None, False),
    ],
)
def test_which_requests_are_refused(method: str, site: str | None, origin: str | None, refused: bool) -> None:
    assert foreign(method, "todo.example:8080", site, origin) is refused


@pytest.mark.parametrize(
    ("host", "origin", "refused"),
    [
        ("my_nas:8080", "http://my_nas:8080", False),
        ("my_nas:8080", "null", True),
        ("my_nas:8080", "https://evil.example", True),
        ("[fe80::1]:8080", "http://[fe80::1]:8080", False),
        ("[fe80::1]:8080", "http://[fe80::1", True),
        ("todo.example.", "http://todo.example.", False),
        ("Todo.Example", "http://todo.example", False),
        ("todo.example:80", "http://todo.example", False),
        ("todo.example:443", "https://todo.example", False),
        ("todo.example:443", "http://todo.example", True),
        ("", "null", True),
        ("", "http://", True),
        ("", "", True),
    ],
)
def test_only_our_own_form_is_accepted_under_any_host_name(
    client: FlaskClient, host: str, origin: str, refused: bool
) -> None:
    headers = {"Host": host, "Origin": origin}
    assert client.post("/new", data={"title": "x"}, headers=headers).status_code == (403 if refused else 303)


@pytest.mark.parametrize("path", ["/new", "/1/delete", "/api/todos"])
def test_another_site_cannot_post(client: FlaskClient, path: str) -> None:
    answer = client.post(path, data={"title": "x"}, headers={"Origin": "https://evil.example"})
    assert answer.status_code == 403
    assert "another site" in answer.text


def test_our_own_form_can_post(client: FlaskClient) -> None:
    answer = client.post("/new", data={"title": "x"}, headers={"Origin": "http://localhost"})
    assert answer.status_code == 303
