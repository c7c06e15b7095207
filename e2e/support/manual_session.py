"""Follows the manual as a new user would: adds its settings to `my.yaml` and runs its commands in one folder."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator
from dataclasses import dataclass, fields

import yaml

from e2e.clients.page import Block, sections
from e2e.support.documented import APPLY_STEPS, ROOT, CommandRunner
from e2e.support.kubectl import changed
from e2e.support.waiting import eventually
from kube_flask.synth.settings import Settings

__all__ = ["MY", "Newcomer", "commands"]

MY = "my.yaml"
DIFF = ROOT / "e2e" / "diff_without_status.sh"
CONTINUATIONS = ("\\", "|", "&&")
SETTINGS = {field.name for field in fields(Settings)}


def commands(text: str) -> Iterator[str]:
    """Yield the commands of a shell block. Continuation lines are joined and comments are skipped."""
    lines = list[str]()
    for line in text.splitlines():
        if line.strip() and not line.startswith("#"):
            lines.append(line)
            if not line.endswith(CONTINUATIONS):
                yield "\n".join(lines)
                lines.clear()
    if lines:
        yield "\n".join(lines)


@dataclass(frozen=True)
class Newcomer(CommandRunner):
    """A command runner that inherits no environment variables from this process."""

    def surroundings(self) -> dict[str, str]:
        """Return the environment of every command."""
        return dict(self.environment)

    def follow(
        self,
        page: str,
        heading: str,
        *,
        meant: Collection[str] | None = None,
        applied: Callable[[], object] = lambda: None,
    ) -> str:
        """Apply the settings and run the commands of one section in order, and return their output.

        `meant` is for a section that says "apply" before its commands: it lists the objects that the apply must change.
        `applied` is called after the apply, to wait for its effect.

        Raises AssertionError with the page, the heading and the failed command.
        """
        output = list[str]()
        for block in sections(ROOT / page)[heading]:
            if block.language == "yaml":
                self._add_settings(block)
                continue
            for command in (*(() if meant is None else APPLY_STEPS), *commands(block.text)):
                try:
                    output.append(self._run_checked(command, meant, applied))
                except AssertionError as error:
                    raise AssertionError(f'{page}, "{heading}": {error}') from None
        return "".join(output)

    def until(self, command: str, words: str, *, within: float) -> str:
        """Repeat a command until it succeeds and its output contains `words`, and return the output.

        Raises AssertionError with the last output after `within` seconds.
        """

        def attempt() -> tuple[bool, str]:
            try:
                return True, self.run([command])[command]
            except AssertionError as error:
                return False, str(error)

        return eventually(attempt, lambda seen: seen[0] and words in seen[1], within=within)[1]

    def differs(self, apply: str) -> set[str]:
        """Return the objects that an apply command would change. `kubectl diff` exits with 1 if there are any."""
        diff = apply.replace("kubectl apply", f"KUBECTL_EXTERNAL_DIFF={DIFF} kubectl diff")
        [output] = self.run([f"{diff}\ntest $? -le 1"]).values()
        return changed(output)

    def _add_settings(self, block: Block) -> None:
        """Append a block's settings to the file that it names, by default `my.yaml`.

        Existing settings are not overwritten: where a page shows alternatives, the usual one comes first.
        """
        file = self.folder / (block.file or MY)
        before, wanted = file.read_text() if file.exists() else "", yaml.safe_load(block.text)
        if wanted.keys() <= SETTINGS - (yaml.safe_load(before) or {}).keys():
            file.write_text(before + self.words(block.text))

    def _run_checked(self, command: str, meant: Collection[str] | None, applied: Callable[[], object]) -> str:
        applies = "kubectl apply" in command and "-f -" not in command
        if applies and meant is not None:
            assert (seen := self.differs(command)) == set(meant), f"{command} would change {sorted(seen)}"
        [output] = self.run([command]).values()
        if applies:
            applied()
            assert not (seen := self.differs(command)), (
                f"after {command}, it would still change {sorted(seen)}"
            )
        return output
