"""Parses the key in a request's path, the query parameters and the conditional headers.

Validation is strict. Parameters make a write safe or a read exact, so none may be ignored: a misspelled, repeated or
unsupported parameter is rejected. So is an empty one, which usually comes from a variable that is not set.
"""

import hashlib
import re
from collections.abc import Mapping
from typing import NoReturn

from fastkv._core.codes import MAX_KEY_BYTES, Consistency
from fastkv.api.http.responses import HttpError
from fastkv.wire.client import client_key
from fastkv.wire.requests import MAX_LEASE_ID, Expiry

MAX_REVISION = 2**64 - 1
MAX_LEASE = MAX_LEASE_ID
MAX_TTL_S = 36600 * 24 * 3600
MAX_IDEMPOTENCY_KEY_BYTES = 256
MAY_BE_EMPTY = ("prefix", "start", "end", "match", "cursor", "limit", "reverse", "keys_only", "consistency", "after")
"""The parameters that a read treats as absent if they are empty. No guarantee depends on them."""

_HEX_DIGITS = "0123456789abcdefABCDEF"
_BYTE_OF = {f"{high}{low}".encode(): bytes([int(high + low, 16)]) for high in _HEX_DIGITS for low in _HEX_DIGITS}
_CONSISTENCY = {
    b"": int(Consistency.LINEARIZABLE),
    b"linearizable": int(Consistency.LINEARIZABLE),
    b"lease": int(Consistency.LEASE_READ),
    b"stale": int(Consistency.STALE_READ),
}
_BOOLEANS = {
    **dict.fromkeys((b"1", b"true", b"yes", b"on"), True),
    **dict.fromkeys((b"0", b"false", b"no", b"off"), False),
}
_SECONDS = re.compile(rb"([0-9]{1,20}\.?|[0-9]{0,20}\.[0-9]{1,20})(e[+-]?[0-9]{1,3})?", re.IGNORECASE)
_DIGITS = re.compile(rb"[0-9]{1,20}")
_VISIBLE = re.compile(rb"[!-~]{1,256}")
_ONE_ETAG = re.compile(rb'("?)([0-9]{1,20})\1')
_ETAGS = re.compile(rb'(?:W/)?"([^"]*)"')


def invalid(message: str) -> NoReturn:
    """Raise a 400 INVALID_PARAMETER error."""
    raise HttpError(400, "INVALID_PARAMETER", message)


def excerpt(data: bytes, limit: int = 64) -> str:
    """Return arbitrary request bytes as text for an error message, truncated to `limit` characters."""
    text = data.decode(errors="backslashreplace")
    return text if len(text) <= limit else f"{text[:limit]}…"


def percent_decode(data: bytes) -> bytes:
    """Decode percent-encoding (RFC 3986, section 2.1). Raise ValueError unless two hex digits follow each `%`."""
    if b"%" not in data:
        return data
    first, *rest = data.split(b"%")
    pieces = [first]
    for piece in rest:
        byte = _BYTE_OF.get(piece[:2])
        if byte is None:
            raise ValueError(f"%{excerpt(piece[:2])} is not a valid percent-encoded byte")
        pieces += (byte, piece[2:])
    return b"".join(pieces)


def key_from_path(encoded: bytes) -> bytes:
    """Decode and validate the key, which is the part of the path after `/kv/`."""
    try:
        key = percent_decode(encoded)
    except ValueError as error:
        raise HttpError(400, "INVALID_KEY", f"invalid key: {error}") from None
    if not key:
        raise HttpError(400, "INVALID_KEY", f"the key is empty; it must have 1 to {MAX_KEY_BYTES} bytes")
    if len(key) > MAX_KEY_BYTES:
        raise HttpError(413, "KEY_TOO_LARGE", f"key too large: {len(key)} bytes, the limit is {MAX_KEY_BYTES}")
    return key


class Params:
    """The query parameters of one request. Rejects one that is repeated, not in `allowed`, or wrongly empty."""

    __slots__ = ("_values",)

    def __init__(self, query: bytes, allowed: tuple[str, ...], may_be_empty: tuple[str, ...] = MAY_BE_EMPTY) -> None:
        self._values: dict[str, bytes | None] = {}
        if not query:
            return
        for part in query.split(b"&"):
            if not part:
                continue
            encoded_name, equals, encoded = part.partition(b"=")
            try:
                name = percent_decode(encoded_name.replace(b"+", b" ")).decode()
                value = percent_decode(encoded.replace(b"+", b" "))
            except ValueError as error:
                invalid(f"the query string is not valid percent-encoded UTF-8: {error}")
            if name not in allowed:
                invalid(f"unknown parameter {excerpt(name.encode())!r}; allowed: {_format_names(allowed)}")
            if name in self._values:
                invalid(f"duplicate parameter '{name}'")
            if equals and not value and name not in may_be_empty and name != "db":      # `db` has its own error code
                invalid(f"'{name}' is empty, perhaps because a variable is not set; give it a value, or omit it")
            self._values[name] = value if equals else None

    def has(self, name: str) -> bool:
        """Return whether the parameter is present, with a non-empty value or as a bare name."""
        return self._values.get(name, b"") != b""

    def text(self, name: str) -> bytes:
        """Return the parameter's value, or empty bytes if it is absent."""
        value = self._values.get(name, b"")
        if value is None:
            invalid(f"'{name}' requires a value: {name}=…")
        return value

    def integer(self, name: str, default: int, *, low: int, high: int) -> int:
        """Parse a decimal integer from `low` to `high`."""
        if not self.has(name):
            return default
        text = self.text(name).strip()
        if not _DIGITS.fullmatch(text) or not low <= int(text) <= high:
            invalid(f"'{name}' must be an integer from {low} to {high}, not {excerpt(text)!r}")
        return int(text)

    def seconds(self, name: str) -> float:
        """Parse a duration in seconds, which may be fractional."""
        text = self.text(name).strip()
        if not _SECONDS.fullmatch(text):
            invalid(f"'{name}' must be a number of seconds, such as 30 or 0.5, not {excerpt(text)!r}")
        return float(text)

    def boolean(self, name: str) -> bool:
        """Parse `true`/`false`, `1`/`0`, `yes`/`no` or `on`/`off`, ignoring case. A bare name is true."""
        value = self._values.get(name, b"")
        if value is None:
            return True
        if not value:
            return False
        parsed = _BOOLEANS.get(value.strip().lower())
        if parsed is None:
            invalid(f"'{name}' must be true or false, not {excerpt(value)!r}")
        return parsed

    def db(self, databases: int) -> int:
        """Parse `db=`, which must be below `databases`. The default is 0."""
        if "db" not in self._values:
            return 0
        text = self.text("db").strip()
        if not _DIGITS.fullmatch(text) or int(text) >= databases:
            message = f"'db' must be an integer from 0 to {databases - 1} (see limits.databases), not {excerpt(text)!r}"
            raise HttpError(400, "INVALID_DATABASE", message)
        return int(text)

    def consistency(self) -> int:
        """Parse `consistency=linearizable|lease|stale`. The default is linearizable."""
        text = self.text("consistency").strip().lower()
        if text not in _CONSISTENCY:
            invalid(f"'consistency' must be linearizable, lease or stale, not {excerpt(text)!r}")
        return _CONSISTENCY[text]

    def read_revision(self) -> int | None:
        """Return the `revision=` of a historical read, or None for a read of the current state."""
        if not self.has("revision"):
            return None
        if self.consistency() != Consistency.LINEARIZABLE:
            invalid("'revision' requires the default 'consistency': a historical read is the same on every node")
        return self.integer("revision", 0, low=0, high=MAX_REVISION)


def expiry_param(params: Params) -> Expiry | None:
    """Return the expiry of a write, from `ttl=` or `lease=`, or None if neither is present."""
    if not params.has("ttl"):
        return Expiry(lease_id=params.integer("lease", 0, low=1, high=MAX_LEASE)) if params.has("lease") else None
    if params.has("lease"):
        invalid("specify 'ttl' or 'lease', not both")
    return Expiry(ttl_ms=ttl_to_ms(params.seconds("ttl")))


def ttl_to_ms(seconds: float) -> int:
    """Validate a TTL and round it to milliseconds, with a minimum of 1."""
    if not 0 < seconds <= MAX_TTL_S:
        raise HttpError(400, "INVALID_TTL", f"ttl must be above 0 and at most {MAX_TTL_S} seconds (100 years)")
    return max(1, round(seconds * 1000))


def _format_names(names: tuple[str, ...]) -> str:
    return ", ".join(names) or "none"


def write_condition(params: Params, headers: Mapping[bytes, bytes]) -> int | None:
    """Return the mod revision that a write requires: 0 if the key must not exist, None if there is no condition.

    The condition comes from `if_revision=`, `If-Match` or `If-None-Match`. Unsupported conditions are rejected, because
    ignoring one would make an unconditional write look safe.
    """
    conditions = []
    if params.has("if_revision"):
        conditions.append(params.integer("if_revision", 0, low=0, high=MAX_REVISION))
    if b"if-match" in headers:
        conditions.append(_if_match(headers[b"if-match"]))
    if b"if-none-match" in headers:
        if headers[b"if-none-match"].strip() != b"*":
            invalid("If-None-Match on a write must be *, which requires that the key does not exist")
        conditions.append(0)
    if len(conditions) > 1:
        invalid("a write accepts only one condition: if_revision, If-Match or If-None-Match")
    return conditions[0] if conditions else None


def _if_match(value: bytes) -> int:
    match = _ONE_ETAG.fullmatch(value.strip())
    if match is None or not 1 <= int(match[2]) <= MAX_REVISION:
        invalid('If-Match on a write must be a single ETag: a quoted revision of 1 or more, such as "42"')
    return int(match[2])


def idempotency_key(headers: Mapping[bytes, bytes]) -> tuple[int, int] | None:
    """Return a 127-bit hash of the `Idempotency-Key` header, or None if the header is absent.

    The hash is cryptographic because clients choose the keys: no client must be able to craft a collision with another
    client's key.
    """
    text = headers.get(b"idempotency-key")
    if text is None:
        return None
    if not _VISIBLE.fullmatch(text):
        invalid(f"Idempotency-Key must be a single value of 1 to {MAX_IDEMPOTENCY_KEY_BYTES} visible ASCII characters")
    digest = hashlib.blake2b(text, digest_size=16, person=b"idempotency-key").digest()
    return client_key(digest)


def etag_matches(value: bytes, revision: int) -> bool:
    """Return whether the `If-Match` or `If-None-Match` value of a read matches the revision (RFC 9110, 13.1)."""
    value = value.strip()
    return value == b"*" or b"%d" % revision in _ETAGS.findall(value)


def wants_redirect(headers: Mapping[bytes, bytes]) -> bool:
    """Return whether the client prefers status 307 for a key of another shard."""
    value = headers.get(b"x-fastkv-redirect", b"false").strip()
    if value not in (b"true", b"false"):
        invalid(f"invalid X-Fastkv-Redirect {excerpt(value)!r}: must be true or false")
    return value == b"true"
