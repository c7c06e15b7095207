"""Each alert names its first command, and has a runbook with the parts that a person on call needs."""

import re
from pathlib import Path

import pytest

from kube_flask.synth import alerts
from kube_flask.synth.settings.load import load

PAGE = (Path(__file__).parents[2] / alerts.RUNBOOKS).read_text()
SECTIONS = dict(re.findall(r"^### ([^\n]+)\n\n(.*?)(?=^##|\Z)", PAGE, re.MULTILINE | re.DOTALL))
WITH_ALL_ALERTS = [
    "backup.kind=gcs",
    "backup.bucket=acme-db",
    "backup.passphrase_secret=passphrase",
    "site.name=west",
    "site.first=east",
]
WITHOUT_ALERT = ["A table or rows were deleted", "A connection limit is full", "The database is slow"]
PARTS = {
    "what it means for clients": r"^\*\*Clients\b",
    "a command": r"^```sh\n",
    "its output": r"^```text\n",
    "what to do for each answer": r"^\| If [^|]+ \| Do this \|\n\|---\|---\|\n\| ",
    "how to see that it is over": r"^\*\*It is over when\*\* ",
}


def rules(*sets: str) -> dict[str, dict]:
    groups = alerts.rules(load(sets=[*WITH_ALL_ALERTS, *sets]))["groups"]
    return {rule["alert"]: rule for group in groups for rule in group["rules"]}


def first_command(rule: dict) -> str:
    return re.fullmatch(r".+\. Run `([^`]+)`", rule["annotations"]["summary"])[1]


RULES = rules()


def test_the_page_has_no_other_runbooks():
    assert sorted(SECTIONS) == sorted([*RULES, *WITHOUT_ALERT])


@pytest.mark.parametrize("heading", [*RULES, *WITHOUT_ALERT])
def test_a_runbook_has_its_parts_in_order(heading):
    rest = SECTIONS[heading]
    for part, pattern in PARTS.items():
        found = re.search(pattern, rest, re.MULTILINE)
        assert found, f"{heading} lacks {part}"
        rest = rest[found.end() :]


@pytest.mark.parametrize("name", RULES)
def test_a_runbook_begins_with_its_alerts_severity_and_command(name):
    assert SECTIONS[name].startswith(f"{RULES[name]['labels']['severity'].title()}: ")
    assert re.search(r"```sh\n(.*)", SECTIONS[name])[1] == first_command(RULES[name])


def test_the_alerts_commands_select_their_installation():
    selects = r"--namespace web --name shop$|site status --namespace web$|^kubectl -n web .*[ /]shop-"
    for rule in rules("namespace=web", "name=shop").values():
        commands = re.findall(r"`([^`]+)`", " ".join(rule["annotations"].values()))
        assert first_command(rule) in commands
        assert [one for one in commands if not re.search(selects, one)] == []


def test_an_alert_has_a_link_only_to_a_page_that_the_user_has_named():
    assert [name for name, rule in RULES.items() if "runbook_url" in rule["annotations"]] == []
    page = "https://git.example/db/troubleshooting.md"
    for name, rule in rules(f"monitoring.runbook_url={page}").items():
        assert rule["annotations"]["runbook_url"] == f"{page}#{name.lower()}"
