"""The fields of a file that specify when a key expires (`ttl`, `expires_at` and `lease`), and its `db`."""

import re
import time
from collections.abc import Mapping
from dataclasses import replace
from datetime import UTC, datetime
from functools import lru_cache

from fastkv.config.parsers import parse_quantity
from fastkv.import_export.records import Entry, UnreadableError

EXPORT_FIELDS = ("ttl", "expires_at", "lease", "db")
"""The fields of an export, in the order of its columns."""
TTL_UNITS = {"ttl": "s", "ttl_s": "s", "ttl_seconds": "s", "expires_in": "s", "ttl_ms": "ms", "pttl": "ms"}
METADATA = frozenset({"revision", "version", "create_revision", "applied_index", "age_ms"})
"""Fields of `fastkv scan --json` that describe the source cluster, so that ignoring them needs no warning."""
NO_TTL = "-1"
"""What Redis reports for a permanent key."""
EXPIRY_NAME = re.compile(r"(p?ttl|expir[a-z]*|time_to_live)(_|$)")
"""Ignoring such a field would make its key permanent."""
GROUPED = re.compile(r"\+?[1-9]\d{0,2}\.\d{3}(?![\d.])")
"""The start of a number whose point may separate thousands."""
NEAR_NOW_S = 10 * 365 * 86_400
"""A TTL this close to the Unix time may be a deadline, as in DynamoDB."""
LATEST_S = 253_402_300_799.0
"""The end of the year 9999, the last that `datetime` can represent."""


@lru_cache(maxsize=256)
def field_name(text: str) -> str:
    """Normalize the name of a field or column: `TTL (s)` is `ttl_s`, and `expiresAt` is `expires_at`."""
    return "_".join(re.findall(r"[^\W_]+", re.sub(r"(?<=[a-z])(?=[A-Z])", " ", text).lower()))


def fields(deadline_s: float) -> dict[str, object]:
    """Return the fields of a key that expires at a Unix time."""
    moment = datetime.fromtimestamp(min(deadline_s, LATEST_S), UTC).isoformat(timespec="milliseconds")
    return {"ttl": max(0.0, round(deadline_s - time.time(), 3)), "expires_at": moment.replace("+00:00", "Z")}


def apply(entry: Entry, others: Mapping[str, object], *, may_group: bool = False) -> Entry:
    """Return the entry with the expiry and database in its other fields, and a warning for each ignored field.

    `may_group` means that the file may follow a convention in which a point separates thousands. Raises UnreadableError
    for an invalid or ambiguous expiry or database.
    """
    given = {name: text for name, value in others.items() if value is not None and (text := str(value).strip())}
    ttls = {name: given[name] for name in TTL_UNITS if given.get(name, NO_TTL) != NO_TTL}
    ttl_s = min((_seconds(*each) for each in ttls.items()), default=None)
    expires_at = _parse_timestamp(given["expires_at"]) if "expires_at" in given else None
    for name, text in ttls.items():
        if isinstance(others[name], str):       # JSON defines what its numbers mean
            _require_ungrouped(name, text, may_group=may_group)
        if expires_at is None and text.isdigit() and abs(_seconds(name, text) - time.time()) < NEAR_NOW_S:
            raise UnreadableError(f"{name} {text!r} looks like a Unix time: use expires_at, or add a unit")
    leased = given.get("lease", "0") != "0"
    if ttl_s == 0 and expires_at is None and not leased:
        raise UnreadableError("a ttl of 0 can mean expired or permanent: remove the entry, or leave its ttl empty")
    ignored = [name for name in given if name not in TTL_UNITS and name not in EXPORT_FIELDS and name not in METADATA]
    if ttl_s is None and expires_at is None and (unknown := next(filter(EXPIRY_NAME.match, ignored), None)):
        raise UnreadableError(f"the field {unknown[:40]!r} is unknown: name it ttl, ttl_ms or expires_at, or remove it")
    db = given.get("db", "0")
    if not re.fullmatch(r"[-+]?[\d.]+", db):        # another program's field, such as the name of an SQL database
        db, ignored = "0", [*ignored, "db"]
    elif not re.fullmatch(r"[0-9]{1,9}", db):
        raise UnreadableError(f"invalid db {db[:40]!r}: expected the number of a database, such as 0 or 1")
    warnings = tuple(f"the field {name[:40]!r} is not imported" for name in ignored)
    return replace(entry, ttl_s=ttl_s, expires_at=expires_at, leased=leased, warnings=warnings, db=int(db))


def _seconds(name: str, text: str) -> float:
    unit = TTL_UNITS[name]
    number = parse_quantity(text, unit)
    if number is None:
        raise UnreadableError(f"invalid {name} {text[:40]!r}: expected a number such as 86400, or a time such as 5min")
    return float(number) / (1000 if unit == "ms" else 1)


def _require_ungrouped(name: str, text: str, *, may_group: bool) -> None:
    """Raise UnreadableError if a point may separate thousands. An export has seconds, without a trailing zero."""
    if (match := GROUPED.match(text)) and (may_group or match[0].endswith("0") or TTL_UNITS[name] == "ms"):
        whole, fraction = text.replace(".", "", 1), f"{match[0]}0{text[match.end() :]}"
        raise UnreadableError(f"ambiguous {name} {text!r}: write {whole}, or {fraction} if it has a fraction")


def _parse_timestamp(text: str) -> float:
    try:
        moment = datetime.fromisoformat(text)
    except ValueError:
        moment = None
    if moment is None or moment.tzinfo is None:
        raise UnreadableError(f"invalid expires_at {text[:40]!r}: expected a time with a zone, as 2030-01-31T12:00:00Z")
    return moment.timestamp()
