"""Hashes and verifies passwords with Argon2. That is slow, so call these functions on a thread."""

import hashlib
import re
from collections.abc import Mapping, Sequence
from typing import Any, NamedTuple

from fastkv.kv.auth import SHA256_PREFIX, changes_of

SHA256_DIGEST = re.compile(r"[0-9a-f]{64}")


class Login(NamedTuple):
    """The user and the password in a change."""

    name: str
    secret: str
    is_digest: bool
    """Whether the secret is only the password's SHA-256 digest, as Redis stores it."""


def login_in(change: Mapping[str, Any]) -> Login | None:
    """Return the login in a change, if it has a password. Raise ValueError for an invalid digest. This one is fast."""
    password, is_digest = change.get("password"), change.get("is_sha256") is True
    if not password or not isinstance(password, str):
        return None
    if is_digest and not SHA256_DIGEST.fullmatch(password):
        raise ValueError('with "is_sha256", "password" must be 64 hexadecimal digits in lower case')
    return Login(str(change.get("name")), password, is_digest)


def hash_request(request: Mapping[str, Any], hashes: Mapping[str, Sequence[str]]) -> dict[str, Any]:
    """Return a request with a hash in place of each password.

    A password that is among its user's `hashes` keeps that hash, and thus its login tokens.
    """
    logins = set(filter(None, map(login_in, changes_of(request))))
    # A password has several hashes if it was also imported, or if shards have added it while they were apart.
    found = {
        login: [each for each in reversed(hashes[login.name]) if _matches(each, login)] or [_hash_login(login)]
        for login in logins
    }
    changes: list[dict[str, Any]] = []
    for change in changes_of(request):
        if (login := login_in(change)) is None:
            changes.append(dict(change))
        else:
            stored = found[login] if change.get("remove") == "password" else found[login][:1]
            changes += [{**change, "password": each, "is_sha256": False} for each in stored]
    if "changes" in request or len(changes) > 1:
        return {name: value for name, value in request.items() if name != "password"} | {"changes": changes}
    return changes[0]


def _hash_login(login: Login) -> str:
    return SHA256_PREFIX * login.is_digest + hash_password(login.secret)


def _matches(stored: str, login: Login) -> bool:
    if not login.is_digest:
        return verify_password(stored, login.secret)
    return stored.startswith(SHA256_PREFIX) and verify_password(stored.removeprefix(SHA256_PREFIX), login.secret)


def hash_password(password: str) -> str:
    """Return the stored form of a password."""
    from argon2 import PasswordHasher

    return PasswordHasher().hash(password)


def find_hash(hashes: Sequence[str], password: str) -> str:
    """Return the hash that a password matches, or an empty string."""
    return next((stored for stored in reversed(hashes) if verify_password(stored, password)), "")


def verify_password(stored: str, password: str) -> bool:
    """Return whether a password matches a hash.

    An empty hash never matches but still costs a check, so that unknown users are not rejected faster.
    """
    from argon2 import PasswordHasher
    from argon2.exceptions import Argon2Error, InvalidHashError

    if stored.startswith(SHA256_PREFIX):
        stored, password = stored.removeprefix(SHA256_PREFIX), hashlib.sha256(password.encode()).hexdigest()
    hasher = PasswordHasher()
    try:
        return hasher.verify(stored or hasher.hash(password), password) and bool(stored)
    except (Argon2Error, InvalidHashError) as error:
        if str(error) in ("Memory allocation error", "Threading failure"):      # the password may well be right
            raise MemoryError(f"Argon2 is out of memory ({error})") from error
        return False
