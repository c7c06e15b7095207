"""Finds the shell commands that the manual prints, in code blocks and in inline code."""

from __future__ import annotations

import re
import shlex
from collections.abc import Iterator
from dataclasses import dataclass
from functools import cache
from itertools import takewhile

from e2e.clients.page import INDENTED, parse
from e2e.support.documented import ROOT

__all__ = ["Printed", "calls", "find", "in_page", "is_like", "manual", "variants"]

PROGRAMS = (
    r"ha|kube-flask|kubectl|helm|argocd|flux|kustomize|cdk8s|docker|kind|minikube|gcloud|aws|az|gh|git|make|pytest"
    r"|pipx?|npm|npx|python3?|\.venv/bin/\S+|psql|pgbench|pgbackrest|repmgr|vacuumdb|reindexdb|pcp_\w+"
    r"|pg_(?:dump|dumpall|restore|ctl|upgrade|basebackup|amcheck|isready|rewind|waldump|controldata)"
    r"|curl|openssl|tar|jq|yq|sh|bash|sudo|rm"
)
COMMAND = re.compile(rf"(?:[A-Z_]+=\S+ )*(?:{PROGRAMS}) \S")
"""Inline code is a command if it begins with one of these programs and an argument. In a shell block, all lines are."""
SHELLS = "sh", "bash", "shell"
FENCED = re.compile(r"^```.*?^```", re.MULTILINE | re.DOTALL)
HERE_DOCUMENT = re.compile(r"<<'?(\w+)'?$")
OPTIONAL = re.compile(r" \[(-[^]]*|[A-Z]+)\]")
ELLIPSIS = "…"


@dataclass(frozen=True)
class Printed:
    """One occurrence of a command. `heading` is that of a code block's section, and empty for inline code."""

    text: str
    page: str
    heading: str = ""


def _statements(block: str) -> Iterator[str]:
    """Yield a shell block's commands without comments. A quote, a pipe or a here-document continues a command."""
    lines, text = iter(block.splitlines()), ""
    for line in lines:
        text += line
        if document := HERE_DOCUMENT.search(line):
            body = takewhile(document[1].__ne__, lines)
            text = "\n".join([text, *body, document[1]])
        elif line.endswith(("\\", "|", "&&")) or _has_open_quote(text):
            text += "\n"
            continue
        if text := re.sub(r"(^|\s+)# [^\n\"]*$", "", text).strip():
            yield text
        text = ""


def _has_open_quote(text: str) -> bool:
    try:
        shlex.split(text, comments=True)
    except ValueError:
        return True
    return False


def in_page(page: str, markdown: str) -> Iterator[Printed]:
    """Yield the commands of one page."""
    for heading, block in parse(markdown):
        if block and block.language in SHELLS:
            yield from (Printed(text, page, heading) for text in _statements(block.text))
        elif block and block.language == INDENTED and COMMAND.match(block.text.strip()):
            yield Printed(block.text.strip(), page, heading)
    for span in re.findall(r"`([^`\n]+)`", FENCED.sub("", markdown)):
        if COMMAND.match(span):
            yield Printed(span.replace("\\|", "|"), page)


@cache
def manual() -> tuple[Printed, ...]:
    """Return the commands of README.md and docs/."""
    pages = [ROOT / "README.md", *sorted((ROOT / "docs").rglob("*.md"))]
    return tuple(one for page in pages for one in in_page(str(page.relative_to(ROOT)), page.read_text()))


def is_like(wanted: str, text: str) -> bool:
    """Return whether a text is the wanted one, in which … stands for any part."""
    if ELLIPSIS not in wanted:
        return wanted == text
    return bool(re.fullmatch(".*".join(map(re.escape, wanted.split(ELLIPSIS))), text, re.DOTALL))


def find(wanted: str) -> str:
    """Return the manual's only command that is like this one. Raises LookupError."""
    found = list({one.text for one in manual() if is_like(wanted, one.text)})
    if len(found) != 1:
        raise LookupError(f"the manual prints {len(found)} commands like `{wanted}`")
    return found[0]


def variants(text: str) -> list[str]:
    """Return a command without and with its optional parts, such as `[--json]`."""
    return list(dict.fromkeys([OPTIONAL.sub("", text), OPTIONAL.sub(r" \1", text)]))


def calls(text: str) -> Iterator[list[str]]:
    """Yield the words of each call of `ha` or `kube-flask` in a command, also behind `kubectl exec` and `sh -c`."""
    if HERE_DOCUMENT.search(text.partition("\n")[0]):
        return
    lexer = shlex.shlex(text.replace("\\\n", ""), posix=True, punctuation_chars=True)
    lexer.whitespace_split = True
    words = list(lexer)
    for place, (before, word) in enumerate(zip([";", *words], words, strict=False)):
        if word in ("ha", "kube-flask") and before in (";", "|", "&&", "--", "until", "do"):
            yield list(takewhile(lambda one: not one or one.strip("();<>|&"), words[place:]))
        elif before == "-c" and words[place - 2] in SHELLS:
            yield from calls(word)
