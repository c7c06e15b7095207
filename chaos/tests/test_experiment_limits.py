"""An experiment file has the limits of a settings file, and gets one short error."""

import pytest

from kube_flask.chaos.experiment import FOLDER, ExperimentError, load

ALIASES = "a0: &a0 [1]\n" + "".join(f"a{n + 1}: &a{n + 1} [{f'*a{n}, ' * 10}]\n" for n in range(10))
REFUSED = {
    "aliases": (f"{ALIASES}name: *a10", "too many keys and values"),
    "large": ("#" * 2**21, "larger than 1 MiB"),
    "deep": ("[" * 10_000, "nested too deeply"),
    "twice": ("name: a\nname: b", "'name' is given twice"),
    "long-value": (f"name: [{'x' * 5000}]", "name is "),
}


@pytest.mark.parametrize("name", REFUSED)
def test_a_file_is_refused_in_one_short_line(name, tmp_path):
    text, words = REFUSED[name]
    (tmp_path / "mine.yaml").write_text(text)
    with pytest.raises(ExperimentError, match=words) as refused:
        load(str(tmp_path / "mine.yaml"))
    assert len(str(refused.value)) < 400


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_a_file_saved_on_windows_is_read(encoding, tmp_path):
    text = (FOLDER / "pod-lost.yaml").read_text()
    (tmp_path / "pod-lost.yaml").write_text(text, encoding, newline="\r\n")
    assert load(str(tmp_path / "pod-lost.yaml")) == load("pod-lost")
