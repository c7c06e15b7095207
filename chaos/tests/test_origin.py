"""A result names the checkout's commit, and says whether its sources were modified."""

import subprocess

import pytest

from kube_flask.chaos.origin import Origin, has_commits_since


def commit(root):
    git = [
        "git",
        "-C",
        root,
        "-c",
        "user.name=A",
        "-c",
        "user.email=a@example.com",
        "-c",
        "commit.gpgsign=false",
    ]
    for words in (["init"], ["add", "."], ["commit", "--allow-empty", "--message=A change"]):
        subprocess.run([*git, *words], check=True, capture_output=True)
    return subprocess.check_output([*git, "rev-parse", "HEAD"], text=True).strip()


@pytest.mark.parametrize(
    ("path", "is_source"),
    [
        ("agent.py", True),
        ("new.py", True),
        ("results/bench.jsonl", False),
        ("README.md", False),
        ("a.log", False),
    ],
)
def test_only_a_change_to_the_sources_counts(tmp_path, path, is_source):
    (tmp_path / "results").mkdir()
    (tmp_path / "agent.py").write_text("old")
    (tmp_path / ".gitignore").write_text("*.log")
    first = commit(tmp_path)
    (tmp_path / path).write_text("new")
    origin = Origin.of_checkout(tmp_path)
    assert (origin.commit, origin.modified, has_commits_since(tmp_path, first)) == (first, is_source, False)
    assert Origin.from_json(origin.to_json()) == origin
    commit(tmp_path)
    assert (Origin.of_checkout(tmp_path).modified, has_commits_since(tmp_path, first)) == (False, is_source)


def test_a_package_inside_another_checkout_names_no_commit(tmp_path):
    first = commit(tmp_path)
    (installed := tmp_path / "site-packages").mkdir()
    assert Origin.of_checkout(installed).to_json().keys() == {"processor"}
    assert not has_commits_since(installed, first)


def test_the_sources_have_changed_since_a_commit_that_git_does_not_know(tmp_path):
    commit(tmp_path)
    assert has_commits_since(tmp_path, "0123456789" * 4)
