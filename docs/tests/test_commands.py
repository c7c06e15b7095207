"""Every subcommand of `ha` and every command in the manual is typed by a test, or is listed with a reason.

e2e/commands/ types them. `pytest docs/tests/test_commands.py -s` prints the counts.
"""

import ast
import re
from collections import Counter
from functools import cache

import pytest

from e2e.commands.classes import ELSEWHERE, LEFT_OUT, NAMES, ORDINARY
from e2e.commands.ha_forms import IN_A_POSTGRESQL_POD
from e2e.commands.printed import calls, find, in_page, is_like, manual, variants
from e2e.support.documented import ROOT
from ha import arguments
from kube_flask import __main__ as kube_flask

TYPING_METHODS = "type", "type_and_go_on", "begin"
ADVICE = """Add each of these commands to e2e/commands/:
- a command that needs no preparation: one line in ORDINARY of classes.py;
- another one: `user.type("...")` in a test of test_printed.py;
- one that another test reads from the page and runs, that no test can run, or that is only a name:
  ELSEWHERE, LEFT_OUT or NAMES of classes.py.
"""
PLACEHOLDERS = {"PID": "1", "SECONDS": "1", "N": "1"}


@cache
def typed_entries() -> list[str]:
    """Return the table of ordinary commands, and the commands that the tests pass to a typing method."""
    found = list(ORDINARY)
    for file in (ROOT / "e2e" / "commands").glob("test_*.py"):
        for node in ast.walk(ast.parse(file.read_text())):
            match node:
                case ast.Call(ast.Attribute(ast.Name("user"), method), [ast.Constant(text), *_]):
                    found += [text] if method in TYPING_METHODS else []
    return found


def is_typed_elsewhere(one) -> bool:
    return any(
        one.page == other.page and is_like(heading, one.heading)
        for other in ELSEWHERE
        for heading in other.sections
    )


@cache
def classes() -> dict[str, str]:
    """Map each command of the manual to its class, which is empty if it has none."""
    typed = {one.text for entry in typed_entries() for one in manual() if is_like(entry, one.text)}
    elsewhere = {one.text for one in manual() if is_typed_elsewhere(one)}
    in_blocks = {one.text for one in manual() if one.heading}

    def class_of(text: str) -> str:
        if text in typed or set(variants(text)) <= IN_A_POSTGRESQL_POD.keys():
            return "typed"
        if text in elsewhere:
            return "typed elsewhere"
        if text in NAMES and text not in in_blocks:
            return "only a name"
        return "left out" if any(is_like(one, text) for group in LEFT_OUT.values() for one in group) else ""

    return {one.text: class_of(one.text) for one in manual()}


def test_every_printed_command_is_typed_or_listed():
    missing = {f"{one.page}: {one.text}" for one in manual() if not classes()[one.text]}
    print(f"\n{len(classes())} different commands: {dict(Counter(classes().values()))}")
    assert not missing, ADVICE + "\n".join(sorted(missing))


def test_no_entry_is_stale():
    """An entry is stale if the manual no longer prints its command, or if a test now types what it leaves out."""
    stale = [name for name in NAMES if classes().get(name) != "only a name"]
    left_out = [text for text, kind in classes().items() if kind == "left out"]
    stale += [
        one for group in LEFT_OUT.values() for one in group if not any(is_like(one, t) for t in left_out)
    ]
    for entry in typed_entries():
        try:
            find(entry)
        except LookupError as error:
            stale.append(str(error))
    assert not stale, "Correct or remove these in e2e/commands/:\n" + "\n".join(stale)


@pytest.mark.parametrize("other", ELSEWHERE, ids=lambda other: f"{other.test} {other.page}")
def test_another_test_still_runs_its_sections(other):
    source = (ROOT / other.test).read_text()
    for heading, code in other.sections.items():
        assert any(one.page == other.page and is_like(heading, one.heading) for one in manual()), heading
        assert code in source, f"does {other.test} still run {heading!r}? Update ELSEWHERE in classes.py"


def parse(words: list[str]) -> None:
    """Parse a call with the command's own parser. Raises SystemExit for a usage error."""
    program, *rest = (PLACEHOLDERS.get(word, word) for word in words)
    if program == "ha":
        arguments.parser().parse_args(rest)
    else:
        kube_flask.parse(kube_flask.parser().parse_args(rest[:1]).command, rest[1:])


def test_every_printed_call_of_ha_and_kube_flask_parses(capsys):
    wrong, parsed = [], 0
    for text, kind in classes().items():
        for words in (words for command in variants(text) for words in calls(command) if "…" not in words):
            parsed += 1
            try:
                parse(words)
            except SystemExit as usage:
                error = capsys.readouterr().err.strip().rpartition("\n")[2]
                is_incomplete = re.search("required|expected one argument|name a values file", error)
                if usage.code and not (kind == "only a name" and is_incomplete):
                    wrong.append(f"{text}: {error}")
    assert not wrong
    assert parsed > 50


def test_every_subcommand_action_and_option_of_ha_has_a_form():
    [subcommands] = (one for one in arguments.parser()._actions if one.dest == "command")
    forms = [form.split()[1:] for form in IN_A_POSTGRESQL_POD if form != "ha --help"]
    given = [vars(arguments.parser().parse_args(words)) for words in forms]
    missing = []
    for name, parser in subcommands.choices.items():
        own = [one for one in given if one["command"] == name]
        missing += [] if own else [f"ha {name}"]
        for argument in (one for one in parser._actions if one.dest != "help"):
            values = [one[argument.dest] for one in own]
            missing += [f"ha {name} {choice}" for choice in argument.choices or () if choice not in values]
            missing += [] if any(values) else [f"ha {name} {(argument.option_strings or [argument.dest])[0]}"]
    assert not missing, f"Add these to IN_A_POSTGRESQL_POD in e2e/commands/ha_forms.py: {missing}"


@pytest.mark.parametrize(
    ("markdown", "found"),
    [
        ("Run `ha status`, and see `pgdata`, `pg_up 0` or `ha`.", ["ha status"]),
        ("| `kubectl get pods \\| grep a` |", ["kubectl get pods | grep a"]),
        ("# A\n```sh\n# why\nany thing    # a comment\n```\n", ["any thing"]),
        ("# A\n```sh\na |\n  b\nc 'd\ne'\n```\n", ["a |\n  b", "c 'd\ne'"]),
        ("# A\n```sh\na <<'END'\nit's\nEND\nb\n```\n", ["a <<'END'\nit's\nEND", "b"]),
        ("# A\n```yaml\na: `ha status`\n```\n\n    gh run list\n    A sentence.\n", ["gh run list"]),
    ],
)
def test_the_commands_of_a_page_are_found(markdown, found):
    assert [one.text for one in in_page("page.md", markdown)] == found


def test_calls_are_found_behind_kubectl_and_in_a_script():
    command = "kubectl -n kube-flask exec p -- sh -c 'until ha status; do :; done' | kube-flask synth > file"
    assert list(calls(command)) == [["ha", "status"], ["kube-flask", "synth"]]
