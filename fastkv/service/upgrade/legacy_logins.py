"""The login tokens of 0.3, which a cluster issues until it reaches protocol version 9, and accepts until they expire.

A token contains its expiry and the password, encrypted with a key that is derived from the password's stored hash. The
key alone cannot forge a token, because a node also verifies the password inside.
"""

import hmac
import os
from base64 import urlsafe_b64decode, urlsafe_b64encode

from fastkv.service.logins import format_token, user_of

PERIOD_MS = 3_600_000
"""A token expires at the end of the next period, so that the tokens of a user have few distinct expiry times."""
_NONCE_BYTES = 12
_BLOCK_BYTES = 48       # padding hides the password's length


def issue(name: str, password: str, stored: str, now_ms: int) -> str:
    """Return a token for a user whose password has the hash `stored`."""
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    content = ((now_ms // PERIOD_MS + 2) * PERIOD_MS).to_bytes(8) + password.encode() + b"\x01"
    content += bytes(-len(content) % _BLOCK_BYTES)
    nonce = os.urandom(_NONCE_BYTES)
    encrypted = AESGCM(_key(stored)).encrypt(nonce, content, name.encode())
    return format_token(name, urlsafe_b64encode(nonce + encrypted).decode().rstrip("="))


def decrypt(token: str, stored: str) -> tuple[str, int] | None:
    """Return the password in a token and its expiry in cluster time, or None if it was not issued for `stored`."""
    from cryptography.exceptions import InvalidTag
    from cryptography.hazmat.primitives.ciphers.aead import AESGCM

    try:
        data = urlsafe_b64decode(token.rpartition(".")[2] + "==")
        content = AESGCM(_key(stored)).decrypt(data[:_NONCE_BYTES], data[_NONCE_BYTES:], user_of(token).encode())
        return content[8:].rstrip(b"\0")[:-1].decode(), int.from_bytes(content[:8])
    except (InvalidTag, ValueError):
        return None


def _key(stored: str) -> bytes:
    return hmac.digest(stored.encode(), b"fastkv login token", "sha256")
