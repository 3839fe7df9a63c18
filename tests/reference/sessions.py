"""Reference implementation of `fastkv._core.state.sessions` and `idempotency`, using linear searches."""

import struct
from dataclasses import dataclass, field
from typing import NamedTuple

from fastkv._core.codes import SESSION_WINDOW, FrameFlag
from tests.reference.digest import MODULUS, digest_bytes, digest_numbers

MAX_COUNTED_KEYS = 65_536
RETENTION_MS = 3_660_000
EXPIRED_PER_COMMAND = 8
MAX_SAVED_PAYLOAD_BYTES = 256
RESULT = struct.Struct("<HBBIQ")
TOP_BIT = 2**63
OF_SESSION, OF_SESSION_RESULT, OF_IDEMPOTENCY_KEY, OF_COMMAND = 2, 3, 4, 5


class Result(NamedTuple):
    """The result of a command."""

    status: int
    flags: int
    revision: int
    payload: bytes = b""

    def encode(self) -> bytes:
        return RESULT.pack(self.status, self.flags, 0, len(self.payload), self.revision) + self.payload

    def remembered(self) -> Result:
        """Return the result that a retry of the command receives."""
        long = len(self.payload) > MAX_SAVED_PAYLOAD_BYTES
        return self._replace(flags=self.flags | FrameFlag.RESULT_DROPPED, payload=b"") if long else self

    def add_to(self, digest: int) -> int:
        """Mix the payload into a digest that already covers the result's numbers."""
        return digest_bytes(self.payload, digest) if self.payload else digest

    @property
    def status_flags(self) -> int:
        return self.status | self.flags << 16


@dataclass
class Session:
    """One client's session."""

    session_id: int
    last_used: int
    results: dict[int, Result] = field(default_factory=dict)

    @property
    def highest(self) -> int:
        return max(self.results, default=0)

    def encode(self) -> bytes:
        record = struct.pack("<QQ", self.last_used, self.highest)
        for sequence, (status, flags, revision, payload) in sorted(self.results.items()):
            distance = self.highest - sequence
            record += struct.pack("<HHBBHQ", distance, status, flags, 0, len(payload), revision) + payload
        return record

    def digest(self) -> int:
        own = digest_numbers(self.session_id, self.last_used, self.highest, 0, OF_SESSION)
        return own + sum(
            result.add_to(
                digest_numbers(self.session_id, sequence, result.revision, result.status_flags, OF_SESSION_RESULT)
            )
            for sequence, result in self.results.items()
        )


class IdempotencyEntry(NamedTuple):
    """An idempotency key that the entry at index `at` introduced."""

    high: int
    low: int
    at: int
    fingerprint: int
    result: Result
    deadline_ms: int = 0

    def encode(self) -> bytes:
        deadline = struct.pack("<Q", self.deadline_ms) if self.deadline_ms else b""
        return struct.pack("<QQQ", self.high, self.low, self.fingerprint) + self.result.encode() + deadline

    def digest(self) -> int:
        numbers = self.fingerprint, self.result.revision, self.result.status_flags, self.deadline_ms
        inner = digest_numbers(*numbers, OF_COMMAND)
        return digest_numbers(self.high, self.low, self.at, self.result.add_to(inner), OF_IDEMPOTENCY_KEY)


class Sessions:
    """All open sessions, and the idempotency keys. Their memory is not limited here."""

    def __init__(self) -> None:
        self.open_ones: dict[int, Session] = {}
        self.keys: list[IdempotencyEntry] = []

    def open(self, session_id: int, index: int, limit: int) -> None:
        self.open_ones.pop(session_id, None)
        while len(self.open_ones) >= limit:
            oldest = min(self.open_ones.values(), key=lambda session: session.last_used)
            del self.open_ones[oldest.session_id]
        self.open_ones[session_id] = Session(session_id, index)

    def lookup(self, session_id: int, sequence: int, index: int) -> Result | str:
        """Return the saved result of a duplicate command, "new", or "expired"."""
        session = self.open_ones.get(session_id)
        if session is None:
            return "expired"
        session.last_used = index
        if sequence <= session.highest - SESSION_WINDOW:
            return "expired"
        return session.results.get(sequence, "new")

    def save(self, session_id: int, sequence: int, result: Result) -> None:
        results = self.open_ones[session_id].results
        results[sequence] = result.remembered()
        oldest = max(results) - SESSION_WINDOW + 1
        for forgotten in [sequence for sequence in results if sequence < oldest]:
            del results[forgotten]

    def lookup_key(self, high: int, low: int, fingerprint: int) -> Result | str:
        """Return the saved result, "new", or "reused" if the key belongs to another command."""
        for key in self.keys:
            if (key.high, key.low) == (high, low):
                return key.result if key.fingerprint == fingerprint else "reused"
        return "new"

    def save_key(self, key: IdempotencyEntry) -> None:
        self.keys.append(key._replace(result=key.result.remembered()))
        if len(counted := [each for each in self.keys if not each.deadline_ms]) > MAX_COUNTED_KEYS:
            self.keys.remove(counted[0])

    def expire_keys(self, now_ms: int) -> None:
        for key in [each for each in self.keys if 0 < each.deadline_ms <= now_ms][:EXPIRED_PER_COMMAND]:
            self.keys.remove(key)

    def records(self) -> dict[bytes, bytes]:
        """Return the records that a store must persist."""
        sessions = {key.to_bytes(8, "big"): session.encode() for key, session in self.open_ones.items()}
        return sessions | {(TOP_BIT | key.at).to_bytes(8, "big"): key.encode() for key in self.keys}

    def digest(self) -> int:
        sessions = sum(session.digest() for session in self.open_ones.values())
        return (sessions + sum(key.digest() for key in self.keys)) % MODULUS


def fingerprint_of(
    kind: int, key: bytes, value: bytes, compare: int | None, lease: int | None, db: int = 0, key_type: int = 0,
    keeps: int = 0, replaces_type: bool = False,
) -> int:  # fmt: skip
    """Return a digest of everything in a command except its idempotency key."""
    flags = (compare is not None) | (lease is not None) << 1 | 1 << 2 | replaces_type << 3 | bool(key_type) << 4 | keeps
    seed = digest_numbers(kind | flags << 8 | len(key) << 16, compare or 0, lease or 0, db, OF_COMMAND)
    return digest_bytes(value, digest_bytes(key, seed))
