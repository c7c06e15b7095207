"""Reading a mounted Secret: which values are valid, how changes are followed, and which tokens are accepted."""

import logging
from pathlib import Path

import pytest

from ha.base.credentials import Accepted, bearer, fingerprint
from ha.base.settings import Secrets, SettingsError


def mounted(folder: Path, **values: str) -> Secrets:
    """Return the Secrets that an agent loads from files with these values."""
    for name, value in values.items():
        (folder / name.replace("_", "-")).write_text(value, encoding="utf-8", newline="")
    return Secrets.load(folder)


@pytest.mark.parametrize(
    ("written", "meant"),
    [
        ("pw\n", "pw"),
        ("pw\r\n\n", "pw"),
        (" a b\t", " a b\t"),
        ("a:b\\c'd\"%@/=", "a:b\\c'd\"%@/="),
        ("pässwörd ключ 🔑", "pässwörd ключ 🔑"),
        ("x" * 200, "x" * 200),
    ],
)
def test_only_trailing_newlines_are_stripped(tmp_path: Path, written: str, meant: str) -> None:
    assert mounted(tmp_path, repmgr_password=written).repmgr_password == meant


@pytest.mark.parametrize(
    ("content", "why"),
    [
        (b"two\nlines", "secret todo-password: has a line end or another control character"),
        (b"a\0b", "secret todo-password: has a line end or another control character"),
        (b"\xff\xfe", "secret todo-password: is not text in UTF-8"),
        (b"x" * 1001, "secret todo-password: has 1001 bytes; at most 1000"),
    ],
)
def test_an_invalid_value_is_refused_with_the_name_of_its_key(
    tmp_path: Path, content: bytes, why: str
) -> None:
    (tmp_path / "todo-password").write_bytes(content)
    with pytest.raises(SettingsError, match=why):
        Secrets.load(tmp_path)


def test_a_secret_of_only_blanks_counts_as_missing(tmp_path: Path) -> None:
    with pytest.raises(SettingsError, match="secret peer-token: empty or missing"):
        mounted(tmp_path, peer_token=" \n").require("peer_token")


def test_renew_gives_the_present_and_the_previous_values(tmp_path: Path) -> None:
    secrets = mounted(tmp_path, read_token="1", peer_token="p")
    for value in ("2", "3", "1"):
        (tmp_path / "read-token").write_text(value)
        secrets.renew()
    assert secrets.read_token == "1"
    assert secrets.known("read_token") == ("1", "3", "2")
    assert secrets.known("peer_token") == ("p",)
    assert secrets.known("pcp_password") == ()


def test_an_invalid_change_is_ignored_and_logged_once(
    tmp_path: Path, caplog: pytest.LogCaptureFixture
) -> None:
    secrets = mounted(tmp_path, todo_password="hidden-1", read_token="old")
    (tmp_path / "todo-password").write_text("hidden\n2")
    (tmp_path / "read-token").write_text("new")
    with caplog.at_level(logging.INFO):
        secrets.renew()
        secrets.renew()
    assert (secrets.todo_password, secrets.read_token) == ("hidden-1", "new")
    assert len(caplog.messages) == 2
    assert "hidden" not in caplog.text


def test_a_file_that_is_gone_or_empty_changes_nothing(tmp_path: Path) -> None:
    secrets = mounted(tmp_path, todo_password="a", read_token="b")
    (tmp_path / "todo-password").unlink()
    (tmp_path / "read-token").write_text("\n")
    secrets.renew()
    assert (secrets.todo_password, secrets.read_token) == ("a", "b")


@pytest.mark.parametrize(
    ("token", "sent"), [("abc", b"Bearer abc"), (" a b ", b"Bearer a b"), ("żółw", "Bearer żółw".encode())]
)
def test_a_token_is_sent_as_its_utf8(token: str, sent: bytes) -> None:
    assert bearer(token).encode("latin-1") == sent


def test_the_former_token_is_accepted_and_a_new_one_at_once(tmp_path: Path) -> None:
    secrets = mounted(tmp_path, read_token="old")
    accepted = Accepted(secrets, "read_token")
    (tmp_path / "read-token").write_text("new\n")
    assert [accepted(f"Bearer {token}") for token in ("new", "old", "other", "")] == [
        True,
        True,
        False,
        False,
    ]


def test_tokens_older_than_one_that_all_pods_have_are_refused(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    settled = tmp_path / "settled"
    monkeypatch.setattr("ha.base.credentials.SETTLED", settled)
    accepted = Accepted(mounted(tmp_path, peer_token="1"), "peer_token")

    def let_in() -> str:
        return "".join(token for token in "123" if accepted(f"Bearer {token}"))

    (tmp_path / "peer-token").write_text("2")
    assert let_in() == "12"
    settled.write_text(fingerprint("2"))
    assert let_in() == "2"
    (tmp_path / "peer-token").write_text("3")
    assert let_in() == "23"
    settled.write_text(fingerprint("3"))
    assert let_in() == "3"


def test_without_renew_the_token_is_current_and_passwords_are_unchanged(tmp_path: Path) -> None:
    secrets = mounted(tmp_path, read_token="old", monitor_password="old")
    mounted(tmp_path, read_token="new", monitor_password="new")
    assert secrets.known("read_token") == ("new", "old")
    assert secrets.known("monitor_password") == ("old",)


@pytest.mark.parametrize("header", ["", "Bearer", "Bearer ", "Basic abc"])
def test_an_empty_token_refuses_every_request(header: str) -> None:
    assert not Accepted(Secrets(), "read_token")(header)


def test_the_other_token_of_a_rotation_is_accepted_while_the_secret_has_it(tmp_path: Path) -> None:
    accepted = Accepted(
        mounted(tmp_path, peer_token="now", other_peer_token="next", other_read_token="no"), "peer_token"
    )
    assert [token for token in ("now", "next", "no", "") if accepted(f"Bearer {token}")] == ["now", "next"]
    (tmp_path / "other-peer-token").unlink()
    assert [token for token in ("now", "next", "") if accepted(f"Bearer {token}")] == ["now"]
