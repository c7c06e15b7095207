"""A clone's access to the backup volume: a second passphrase, which can read the backups and cannot change them.

The S3 keys derive from the passphrase, so a clone must not know the real one. pgBackRest encrypts only a stanza's info
files with it, and those hold the keys of all other files. The server therefore sends the info files to a clone
encrypted with the clone's passphrase. The stored files stay as they are.
"""

from __future__ import annotations

import hashlib
import hmac

from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

from ha.backup.repository_config import store_keys

__all__ = ["INFO_FILES", "ReadOnlyAccess", "clone_passphrase"]

INFO_FILES = frozenset(("archive.info", "archive.info.copy", "backup.info", "backup.info.copy"))
MAGIC = b"Salted__"
"""The start of a file in the format of `openssl enc`. The salt follows, and fills the first block."""
BLOCK_BYTES, KEY_BYTES = 16, 32


def clone_passphrase(passphrase: str) -> str:
    """Derive a clone's passphrase. kube_flask/commands/clone/secret_copies.py does the same outside the pods."""
    return hmac.new(passphrase.encode(), b"the passphrase of a clone", hashlib.sha256).hexdigest()


class ReadOnlyAccess:
    """The S3 keys of a clone, and its view of the info files."""

    def __init__(self, passphrase: str) -> None:
        self._passphrase, self._of_clone = passphrase, clone_passphrase(passphrase)
        self.keys = store_keys(self._of_clone)

    def reencrypted(self, info: bytes) -> bytes:
        """Return an info file for the clone's passphrase. It keeps its size, and a damaged one stays damaged."""
        header, blocks = info[:BLOCK_BYTES], info[BLOCK_BYTES:]
        if not header.startswith(MAGIC) or len(info) % BLOCK_BYTES:
            return info
        salt = header.removeprefix(MAGIC)
        padded = _cipher(self._passphrase, salt).decryptor().update(blocks)
        return header + _cipher(self._of_clone, salt).encryptor().update(padded)


def _cipher(passphrase: str, salt: bytes) -> Cipher[modes.CBC]:
    """Return pgBackRest's aes-256-cbc, whose key and IV come from OpenSSL's EVP_BytesToKey with one round of SHA-1."""
    derived = digest = b""
    while len(derived) < KEY_BYTES + BLOCK_BYTES:
        digest = hashlib.sha1(digest + passphrase.encode() + salt).digest()
        derived += digest
    key, iv = derived[:KEY_BYTES], derived[KEY_BYTES : KEY_BYTES + BLOCK_BYTES]
    return Cipher(algorithms.AES(key), modes.CBC(iv))
