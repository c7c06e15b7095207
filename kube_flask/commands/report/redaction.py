"""Removes the values of Secrets, and text that looks like a password, key or token, from a report."""

import base64
import json
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from functools import cached_property
from typing import Any
from urllib.parse import quote, quote_plus, unquote

__all__ = ["REDACTED", "Redactor", "secret_values"]

REDACTED = "[redacted]"
SHORT = 8
"""A shorter value is redacted only as a whole word, and only if its key's name says that it is secret."""
LONG_LINE = 16
"""The lines of a value that are this long are also redacted by themselves, because logs prefix each line."""
SECRET_NAME = re.compile(r"pass|pwd|secret|token|key|credential|auth|salt|dsn", re.IGNORECASE)
PUBLIC_KEY = re.compile(
    r"(.*[-_.]|pg|db)?(user|username|host|hostname|port|dbname|database|namespace|sslmode|connect_timeout)|rotation",
    re.IGNORECASE,
)
"""Matches the keys of a Secret that hold a name or an address. A report without these values would be unreadable."""
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"

LABEL = r"(?:pass(?:word|wd|phrase)?|pwd|secret|token|signature|(?:api|access|secret|private|account|s3|azure)[-_]?key)"
VALUE = r"""(?P<secret>\\?"(?:[^"\\\n]|\\.)*"?|'(?:[^'\\\n]|\\.|'')*'?|[^\s]+)"""
REST_OF_ENTRY = r"[^\n]*(?:\n\t[^\n]*)*"
"""PostgreSQL begins each further line of a log entry with a tab."""
URL_PASSWORD = re.compile(r"://[^\s:/@]*:(?P<secret>\S{1,1000})@")
PATTERNS = (
    URL_PASSWORD,
    *(
        re.compile(pattern, re.IGNORECASE)
        for pattern in (
            # A statement that failed may be quoted wrongly, so everything after the start of the literal goes.
            rf"""\bpassword(?:\s*(?:[en]|u&)?(?=['$])|\s+(?=\\?")|\s*=\s*(?=''|\\'))(?P<secret>{REST_OF_ENTRY})""",
            rf"""\b(?:create|alter)\s+(?:role|user|group)\s(?:[^'$\n]|\n\t){{0,500}}?"""
            rf"""(?:\bpassword\b\s*|(?=['$]))(?P<secret>{REST_OF_ENTRY})""",
            rf'\bat or near (?P<secret>"{REST_OF_ENTRY})',
            rf"""(?:{LABEL}|\bsig)\\?["']?[ \t]*[=:][ \t]*{VALUE}""",
            rf"--[\w-]{{0,40}}{LABEL}[ \t]+{VALUE}",
            r"(?P<secret>SCRAM-SHA-256\$\d+:[\w+/=$:]+|\bmd5[0-9a-f]{32}\b|(?<![\w-])eyJ[\w-]{8,}\.[\w-]+\.[\w-]*)",
            r"""(?:\bauthorization\\?["']?[ \t]*[:=][ \t]*|\bbearer +)(?P<secret>[^\n]+)""",
            r"(?P<secret>-----BEGIN [A-Z ]*PRIVATE KEY-----[\s\S]{0,16000}?(?:-----END [A-Z ]*-----|\Z))",
        )
    ),
)
ENDS_WITH_LABEL = re.compile(rf"{LABEL}$", re.IGNORECASE)


def secret_values(secrets: Iterable[Mapping[str, Any]]) -> set[str]:
    """Return the values to redact, from Secret objects."""
    found: set[str] = set()
    for secret in secrets:
        data = {key: base64.b64decode(value) for key, value in (secret.get("data") or {}).items()}
        public = {value for key, value in data.items() if PUBLIC_KEY.fullmatch(key)}
        for key, raw in data.items():
            is_named_secret = SECRET_NAME.search(key) and not PUBLIC_KEY.fullmatch(key)
            if is_named_secret or (raw not in public and len(raw) >= SHORT):
                found.update(_parts(raw))
    return found - {""}


def _parts(raw: bytes) -> Iterator[str]:
    """Yield a value, its long lines, and the password of a URL in it."""
    try:
        text = raw.decode()
    except UnicodeDecodeError:
        yield base64.b64encode(raw).decode()
        return
    yield text.strip()
    lines = (line.strip() for line in text.splitlines())
    yield from (line for line in lines if len(line) >= LONG_LINE and not line.startswith("-----"))
    yield from (unquote(match["secret"]) for match in URL_PASSWORD.finditer(text))


def _spellings(value: str) -> set[str]:
    """Return a value as it appears in plain text, URLs, JSON, Python, SQL and base64."""
    found = {value, quote(value), quote(value, safe=""), quote_plus(value), value.replace("'", "''")}
    found |= {json.dumps(value)[1:-1], json.dumps(value, ensure_ascii=False)[1:-1], repr(value)[1:-1]}
    raw = value.encode()
    found.add(base64.b64encode(raw).decode().rstrip("="))
    if len(raw) >= SHORT:
        # Inside a longer encoded text, the value starts at one of three offsets. Its edges depend on its neighbours.
        found |= {base64.b64encode(raw[skip:][: (len(raw) - skip) // 3 * 3]).decode() for skip in range(3)}
    return found


@dataclass(frozen=True, repr=False)
class Redactor:
    """Redacts text and Kubernetes objects. It has no repr, to keep the values out of tracebacks."""

    long_values: frozenset[str] = frozenset()
    patterns: tuple[re.Pattern[str], ...] = PATTERNS

    @classmethod
    def of(cls, values: Iterable[str]) -> Redactor:
        """Return a redactor that also knows these values."""
        spellings = {one for value in values for one in _spellings(value)}
        short = {one for one in spellings if len(one) < SHORT}
        words = [re.compile(rf"(?<![^\W_])(?P<secret>{re.escape(one)})(?![^\W_])") for one in sorted(short)]
        return cls(frozenset(spellings - short), (*PATTERNS, *words))

    def text(self, text: str) -> str:
        """Redact a text. All matches are found in the original, so that one replacement cannot hide another match."""
        spans = [match.span("secret") for pattern in self.patterns for match in pattern.finditer(text)]
        spans += self._long_spans(text)
        pieces, done = [], -1
        for start, end in sorted(spans):
            if start > done:
                pieces += [text[max(done, 0) : start], REDACTED]
            done = max(done, end)
        return "".join(pieces) + text[max(done, 0) :]

    def _long_spans(self, text: str) -> Iterator[tuple[int, int]]:
        """Yield each occurrence of a long value. One pass finds them all, because 200 roles have 16,000 spellings."""
        lengths = self._lengths_by_prefix
        for start in range(len(text) - SHORT + 1):
            for length in lengths.get(text[start : start + SHORT], ()):
                if (found := text[start : start + length]) in self.long_values:
                    yield start, start + len(found)

    @cached_property
    def _lengths_by_prefix(self) -> dict[str, set[int]]:
        lengths: dict[str, set[int]] = {}
        for value in self.long_values:
            lengths.setdefault(value[:SHORT], set()).add(len(value))
        return lengths

    def document(self, value: Any) -> Any:
        """Redact parsed JSON, in which a name and its value are separate strings."""
        if isinstance(value, str):
            return self.text(value)
        if isinstance(value, list):
            after_option = [False, *(isinstance(one, str) and _is_secret_option(one) for one in value)]
            return [
                REDACTED if hide else self.document(one)
                for one, hide in zip(value, after_option, strict=False)
            ]
        if isinstance(value, dict):
            return {
                self.text(key): REDACTED if _is_secret(key, value) else self.document(value[key])
                for key in value
            }
        return value


def _is_secret_option(word: str) -> bool:
    return word.startswith("-") and "=" not in word and bool(ENDS_WITH_LABEL.search(word))


def _is_secret(key: str, parent: Mapping[str, Any]) -> bool:
    """Return whether a field is secret by its name, or by the name of its environment variable or HTTP header."""
    if not isinstance(parent[key], str):
        return False
    if key == "value":
        return bool(SECRET_NAME.search(str(parent.get("name", ""))))
    return key == LAST_APPLIED or bool(ENDS_WITH_LABEL.search(key))
