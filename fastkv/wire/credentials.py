"""A user name and a password as credentials, which have the form of HTTP's `Authorization` header.

`Basic` joins the two with a colon, which is ambiguous because both may contain colons. `Plain` uses a zero byte.
"""

from base64 import b64decode, b64encode

SEPARATORS = {"basic": ":", "plain": "\0"}


def encode_plain(name: bytes, password: bytes) -> bytes:
    """Return credentials that are valid only for this name."""
    return b"Plain " + b64encode(name + b"\0" + password)


def auth_arguments(credentials: bytes) -> list[bytes]:
    """Return the arguments of Redis' AUTH for a client's credentials: a name and a password, or a token."""
    scheme, _, secret = credentials.partition(b" ")
    separator = SEPARATORS.get(scheme.decode().lower())
    return b64decode(secret).split(separator.encode(), 1) if separator else [secret]
