"""Input beyond the limits on size and nesting gets one clear error, in every format."""

import json

import pytest

from kube_flask.synth.settings.input_limits import MAX_BYTES, MAX_DEPTH, MAX_VALUES, within_limits
from kube_flask.synth.settings.load import UsageError, from_mapping, load


def doubled(first, template):
    return f"a0: &a0 {first}\n" + "".join(f"a{n + 1}: &a{n + 1} {template.format(n)}\n" for n in range(25))


REFUSED = {
    "deep.yaml": ("a: " + "{a: " * 600 + "1" + "}" * 600, "nested too deeply; the limit is 32 levels"),
    "deep.json": ("[" * 5000 + "]" * 5000, "nested too deeply"),
    "just-too-deep.json": ("[" * 33 + "]" * 33, "nested too deeply"),
    "deep.toml": ("a = " + "[" * 5000 + "]" * 5000, "nested too deeply"),
    "dotted.toml": ("a." * 100_000 + "a = 1", "nested too deeply"),
    "deep-by-alias.yaml": (doubled("[1]", "[[*a{0}]]"), "nested too deeply"),
    "aliases.yaml": (doubled("[1]", "[*a{0}, *a{0}]"), "too many keys and values; the limit is 50,000"),
    "merges.yaml": (doubled("{a: 1}", "{{<<: [*a{0}, *a{0}]}}"), "too many keys and values"),
    "text-by-alias.yaml": (f"a: &a {'x' * 5000}\nb: [{'*a, ' * 300}]", "has too much text"),
    "cycle.yaml": ("a: &a [*a]", "the alias *a is inside its own anchor (line 1)"),
    "keys.json": (json.dumps(dict.fromkeys(range(MAX_VALUES), 1)), "too many keys and values"),
    "large.yaml": ("#" * (MAX_BYTES + 1), "is larger than 1 MiB"),
    "surrogate.json": ('{"namespace": "\\ud800"}', "is not valid Unicode"),
    "tag.yaml": ("a: !!bool maybe", "line 1, column 4: the value does not fit its type"),
    "tab.yaml": ("a:\n\tb: 1", "line 2, column 1: found character '\\t'"),
    "pasted.yaml": ("```yaml\na: 1\n```", "line 1, column 1: found character '`'"),
    "comma.json": ('{"a": 1,}', "is not valid JSON: Illegal trailing comma"),
    "line-break.yaml": ('"a\\nb": 1', "a\\nb is not a setting"),
    "long-value.json": (json.dumps({"namespace": "X" * 100_000}), "write the name of a namespace"),
}


@pytest.mark.parametrize("name", REFUSED)
def test_a_file_is_refused_in_one_short_line(name, tmp_path):
    text, message = REFUSED[name]
    (tmp_path / name).write_text(text)
    with pytest.raises(UsageError) as refused:
        load(file=tmp_path / name)
    (line,) = str(refused.value).splitlines()
    assert line.startswith(f"{tmp_path / name}: ")
    assert message in line
    assert len(line) < 1000


def test_the_deepest_nesting_is_accepted():
    tree = json.loads("[" * MAX_DEPTH + "1" + "]" * MAX_DEPTH)
    assert within_limits(tree) == tree


def test_flags_and_mappings_have_the_same_limits():
    with pytest.raises(UsageError, match=r"^--set network\.clients: is nested too deeply"):
        load(sets=["network.clients=" + "[" * 600 + "]" * 600])
    cycle = {}
    cycle["postgres"] = cycle
    with pytest.raises(UsageError, match=r"^settings: is nested too deeply"):
        from_mapping(cycle)
