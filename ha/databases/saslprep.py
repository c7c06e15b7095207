"""Normalise passwords by SASLprep (RFC 4013). PostgreSQL and its clients do so before hashing, but pgpool does not."""

from __future__ import annotations

import stringprep
import unicodedata

__all__ = ["prepare"]

PROHIBITED = (
    stringprep.in_table_a1,
    stringprep.in_table_c12,
    stringprep.in_table_c21_c22,
    stringprep.in_table_c3,
    stringprep.in_table_c4,
    stringprep.in_table_c5,
    stringprep.in_table_c6,
    stringprep.in_table_c7,
    stringprep.in_table_c8,
    stringprep.in_table_c9,
)


def prepare(password: str) -> str:
    """Return the password in the form that is hashed; one that SASLprep does not allow stays as it is (saslprep.c)."""
    if password.isascii():
        return password
    spaced = "".join(" " if stringprep.in_table_c12(c) else c for c in password)
    mapped = "".join(c for c in spaced if not stringprep.in_table_b1(c))
    text = unicodedata.ucd_3_2_0.normalize("NFKC", mapped)
    if not text or any(forbids(c) for c in text for forbids in PROHIBITED) or _mixes_directions(text):
        return password
    return text


def _mixes_directions(text: str) -> bool:
    """Return whether right-to-left text breaks SASLprep's rule for bidirectional text.

    Such text must begin and end with a right-to-left letter, and must have no left-to-right letter.
    """
    if not any(stringprep.in_table_d1(c) for c in text):
        return False
    ends = stringprep.in_table_d1(text[0]) and stringprep.in_table_d1(text[-1])
    return not ends or any(stringprep.in_table_d2(c) for c in text)
