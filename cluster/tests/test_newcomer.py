import os
from pathlib import Path

import pytest

from e2e.support import manual_session
from e2e.support.manual_session import MY, Newcomer, commands

PAGE = """\
# A page
```yaml
images: {registry: host/path}
```
text
```sh
cat my.yaml  # the settings
kubectl apply -f dist
```
```yaml
images: {registry: another/way}
```
```yaml
containers: []
```
```yaml
# more.yaml
namespace: again
```
## Another
```sh
echo $SECRET$HOME; echo last words; false
```
"""
KUBECTL = """\
#!/bin/sh
# As kubectl: a diff ends with 1 where there is one. What is applied is there from then on.
[ "$1" = apply ] && exec touch applied
[ -e applied ] && [ ! -e again ] && exit 0
echo 'diff -u -N /tmp/LIVE-1/v1.ConfigMap.pg.ha /tmp/MERGED-2/v1.ConfigMap.pg.ha'
exit 1
"""


@pytest.fixture
def somebody(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Newcomer:
    monkeypatch.setattr(manual_session, "ROOT", tmp_path)
    monkeypatch.setenv("SECRET", "ours")
    (tmp_path / "page.md").write_text(PAGE)
    (tmp_path / "kubectl").write_text(KUBECTL)
    (tmp_path / "kubectl").chmod(0o755)
    path = f"{tmp_path}{os.pathsep}{os.defpath}"
    return Newcomer({"PATH": path, "HOME": "theirs"}, {"host/path": "here"}, tmp_path)


def test_a_command_over_several_lines_is_one() -> None:
    text = "# why\none  # because\n\ntwo |\n  three\nfour \\\n  five\n"
    assert list(commands(text)) == ["one  # because", "two |\n  three", "four \\\n  five"]


def test_settings_go_into_the_files_that_the_page_names_and_commands_see_them(somebody: Newcomer) -> None:
    (somebody.folder / MY).write_text("namespace: pg\n")
    said = somebody.follow("page.md", "A page", meant=["ConfigMap/ha"])
    assert said == "namespace: pg\nimages: {registry: here}\n"
    assert (somebody.folder / "more.yaml").read_text() == "# more.yaml\nnamespace: again\n"


def test_an_apply_that_changes_something_else_is_refused(somebody: Newcomer) -> None:
    with pytest.raises(AssertionError, match=r'page.md, "A page": kubectl apply -f dist would change .*/ha'):
        somebody.follow("page.md", "A page", meant=["Job/migrate"])
    assert not (somebody.folder / "applied").exists()


def test_a_difference_that_an_apply_leaves_is_an_error(somebody: Newcomer) -> None:
    with pytest.raises(AssertionError, match=r"after kubectl apply -f dist, it would still change .*/ha"):
        somebody.follow("page.md", "A page", applied=(somebody.folder / "again").touch)


def test_a_failure_says_where_the_command_stands_and_what_it_said_last(somebody: Newcomer) -> None:
    with pytest.raises(AssertionError, match=r'page.md, "Another": echo .* ended with 1: theirs\nlast words'):
        somebody.follow("page.md", "Another")


def test_a_command_is_typed_again_until_it_says_what_the_page_promises(somebody: Newcomer) -> None:
    again = "ls applied && exit; touch applied; exit 1"
    assert somebody.until(again, "applied", within=10) == "applied\n"
    with pytest.raises(AssertionError, match=r"not within 0 s; last seen: .*No such file"):
        somebody.until("ls nothing", "", within=0)
