"""Random damage to a protocol message."""

import struct
from collections.abc import Callable
from random import Random

LIMITS = (0, 4, 8, 12, 16, 64, 256, 292, 1024, 8192, 10000)
"""Sizes of pgpool's structures and buffers. A mutation picks a size at or next to one of them."""
WORDS = (-(2**31), -2, -1, 0, 1, 3, 4, 5, 2**16, 2**31 - 1)
"""Values for 32-bit length fields."""
TOKENS = (b"\0", b"\0\0", b",", b"=", b",,", b"'", b"\\", b"%s%n", b"\xff", b"_pq_.", b"p=", b"y", b"-PLUS")
"""Bytes that mean something to one of the parsers."""


def _size(random: Random) -> int:
    return max(0, random.choice(LIMITS) + random.choice((-1, 0, 0, 1)))


def _position(random: Random, body: bytes) -> int:
    return random.randint(0, len(body))


def _truncate(random: Random, body: bytes) -> bytes:
    return body[: random.choice((_position(random, body), -1, -2))]


def _resize(random: Random, body: bytes) -> bytes:
    size = _size(random)
    return body[:size].ljust(size, random.choice((b"A", b"\0", b",")))


def _stretch(random: Random, body: bytes) -> bytes:
    at = _position(random, body)
    return body[:at] + b"A" * _size(random) + body[at:]


def _insert(random: Random, body: bytes) -> bytes:
    at = _position(random, body)
    return body[:at] + random.choice(TOKENS) + body[at:]


def _overwrite(random: Random, body: bytes) -> bytes:
    at = _position(random, body)
    new = random.choice((random.randbytes(1), random.choice(TOKENS), struct.pack("!i", random.choice(WORDS))))
    return body[:at] + new + body[at + len(new) :]


def _splice(random: Random, body: bytes) -> bytes:
    """Delete or repeat a slice, depending on the order of the two positions."""
    return body[: _position(random, body)] + body[_position(random, body) :]


MUTATIONS: tuple[Callable[[Random, bytes], bytes], ...] = (
    _truncate,
    _resize,
    _stretch,
    _insert,
    _overwrite,
    _splice,
)


def mutate(random: Random, body: bytes) -> bytes:
    """Apply one to three mutations to a message body."""
    for _ in range(random.choice((1, 1, 1, 2, 3))):
        body = random.choice(MUTATIONS)(random, body)
    return body


def wrong_length(random: Random, length: int) -> int:
    """Return a value for a length field whose correct value is `length`."""
    return random.choice((*WORDS, length - 1, length + 1, _size(random)))
