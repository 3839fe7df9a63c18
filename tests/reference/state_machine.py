"""Reference implementation of `fastkv._core.state.apply`: the semantics of all commands.

Each database is a dictionary, and a view is a copy of one. There are no memtable generations and no store.
"""

import json
import struct
from collections import defaultdict
from collections.abc import Sequence
from typing import NamedTuple

from fastkv._core.codes import CompareTarget, FrameFlag, Kind, LeaseOp, Opcode, ScanFlag, Status
from fastkv._core.operations import OPERATIONS
from fastkv._core.state.changes.history import Cause
from fastkv._core.state.leases import MAX_EXPIRED_PER_ENTRY
from tests.reference.delete_revisions import DeleteRevisions
from tests.reference.digest import MODULUS, digest_numbers, hash_of
from tests.reference.effects import DELETE, ENDS_REVISION, EXPIRE, PRIVATE, WRITE, EffectsEntry, decode_effects
from tests.reference.entry import (
    ARGUMENT,
    KEEP_LEASE,
    KEEP_VALUE,
    LARGE_RESULTS,
    STRICT,
    Command,
    User,
    decode_as_user,
    decode_command,
)
from tests.reference.internal_key import decode_key, encode_key
from tests.reference.operations import DECIDE, KEEPS_LEASE, NEEDS_STRING
from tests.reference.sessions import RETENTION_MS, IdempotencyEntry, Result, Sessions, fingerprint_of
from tests.reference.txn_codec import RELATIONS, SCAN, Compare, Step, Transaction, decode

NO_LIMIT = 2**32
TTL_FLAG = 2**63
ABSOLUTE_FLAG = 2**62
DISTANT_MS = 2**45
OF_LEASE, OF_TIME, OF_KEY_COUNT, OF_COMPACTION = 6, 7, 10, 11
BLOCK = 10**12
LEASE_ID_STRIDE = 2**42
RESULT_LIMIT, OLD_RESULT_LIMIT = 20 << 20, 4 << 20
RESULT_BYTES = 16
RECORD_HEADER = struct.Struct("<QQQQ")
HEAD = struct.Struct("<BQQ")
"""The start of a collection's value: HEAD_FORMAT, its ID (0 without pages) and its last page."""
HEAD_FORMAT = 0xC1
ITEM_HEADER = struct.Struct("<HHI")
KINDS = {operation.opcode: operation.kind for operation in OPERATIONS}


def shift_deadline(lease: int, offset_ms: int) -> int:
    """Add an offset to the deadline in a lease field, if it has one that is not distant."""
    if not 0 < lease - TTL_FLAG < DISTANT_MS:
        return lease
    return TTL_FLAG + min(max(lease - TTL_FLAG + offset_ms, 1), DISTANT_MS - 1)


class Record(NamedTuple):
    """The stored record of a key."""

    mod_revision: int
    create_revision: int
    version: int
    lease: int
    value: bytes
    key_type: int = 0

    def header(self) -> bytes:
        return RECORD_HEADER.pack(*self[:2], self.version | self.key_type << 56, self.lease)

    def encode(self) -> bytes:
        return self.header() + self.value

    def in_unix_time(self, offset_ms: int) -> Record:
        """Return the record with its deadline as clients see it."""
        return self._replace(lease=shift_deadline(self.lease, offset_ms))

    def visible(self) -> Record:
        """Return what clients see: only a string has a value."""
        return self._replace(value=b"") if self.key_type else self


class Lease(NamedTuple):
    """A lease; its keys expire with it."""

    ttl_ms: int
    deadline: int
    owner: int = 0
    is_pausable: bool = False

    def stored(self) -> tuple[int, int, int]:
        return self.ttl_ms | self.is_pausable << 63, self.deadline, self.owner


class Event(NamedTuple):
    """A change of a key, with its records before and after."""

    cause: int
    revision: int
    key: bytes
    prev: Record | None
    record: Record | None
    db: int = 0


class Failed(Exception):
    """A transaction failed with the given status."""


class State:
    """The replicated state: records, revision, sessions, leases, time and the auth document."""

    def __init__(self) -> None:
        self.databases: defaultdict[int, dict[bytes, Record]] = defaultdict(dict)
        self.private: dict[bytes, Record] = {}
        """Pages and garbage markers, by their internal keys."""
        self.revision = self.compact_revision = 0
        self.applied_index = self.timeline = self.timeline_revision = self.version = 0
        self.sessions = Sessions()
        self.leases: dict[int, Lease] = {}
        self.time_ms = 0
        self.offset_ms = 0
        self.auth = 0, b""
        self.events: list[Event] = []
        self.deletions = DeleteRevisions()
        self.result_limit = OLD_RESULT_LIMIT
        """The result limit of the entry that is being applied."""
        self.is_strict = False
        """Whether that entry has STRICT."""
        self.path: list[bool] | None = None
        """Under etcd's rules, whether the comparisons hold in each transaction that is still to execute."""

    @property
    def records(self) -> dict[bytes, Record]:
        """Database 0."""
        return self.databases[0]

    def all_records(self) -> list[tuple[int, bytes, Record]]:
        """Return (database, key, record) for all keys, in order."""
        return sorted((db, key, record) for db, records in self.databases.items() for key, record in records.items())

    def get(self, key: bytes, db: int = 0) -> bytes | None:
        """Return a record as clients receive it."""
        found = self.databases[db].get(key)
        return None if found is None else found.visible().in_unix_time(self.offset_ms).encode()

    def apply(self, entries: Sequence[tuple[int, bytes]]) -> bytes:
        """Apply the entries and return their encoded results."""
        return b"".join(self.apply_one(kind, body) for kind, body in entries)

    def apply_one(self, kind: int, body: bytes) -> bytes:
        self.applied_index += 1
        if kind == Kind.ENTRY_SESSION:
            opened, limit = struct.unpack_from("<II", body)
            assert opened == 1
            session_id = int.from_bytes(body[8:], "little") or self.applied_index
            self.sessions.open(session_id, self.applied_index, limit)
            return Result(Status.OK, 0, session_id).encode()
        if kind == Kind.ENTRY_TIME:
            most = int.from_bytes(body[8:12], "little") if body[8:] else MAX_EXPIRED_PER_ENTRY
            grace_ms, outage_ms = int.from_bytes(body[12:16], "little"), int.from_bytes(body[16:24], "little")
            self.expire(int.from_bytes(body[:8], "little"), most, grace_ms, outage_ms)
            if body[24:]:
                self.offset_ms = int.from_bytes(body[24:], "little", signed=True)
        if kind == Kind.ENTRY_CONFIG and b'"version"' in body:
            self.version = json.loads(body)["version"]
        if kind == Kind.ENTRY_CONFIG and b'"site":' in body and self.version >= 12:
            self.deletions.enabled = True
            self.deletions.commit([], self.revision)
        if kind == Kind.ENTRY_CONFIG and b'"promotions"' in body:
            self.enter_timeline(*json.loads(body)["promotions"][-1][1:])
        if kind == Kind.ENTRY_EFFECTS:
            return Result(self.apply_effects(decode_effects(body)), 0, self.revision).encode()
        if kind == Kind.ENTRY_RULES and int.from_bytes(body[:8], "little") == self.auth[0]:
            self.auth = self.auth[0] + 1, body[8:]
        user = None
        if kind == Kind.ENTRY_AS_USER:
            user, kind, body = decode_as_user(body)
        if kind not in ARGUMENT:
            return Result(Status.OK, 0, self.revision).encode()
        status, command = decode_command(kind, body, NO_LIMIT)
        assert status == Status.OK
        assert command is not None
        self.result_limit = RESULT_LIMIT if body[2] & LARGE_RESULTS else OLD_RESULT_LIMIT
        self.is_strict = bool(body[2] & STRICT)
        return self.apply_once(command, user).encode()

    def enter_timeline(self, timeline: int, _revision: int, _overrides: int = 0, first_revision: int = 0) -> None:
        if timeline > self.timeline:
            self.timeline = timeline
            untimed = max(self.revision // BLOCK + 2, 2 * timeline) * BLOCK
            self.revision = self.compact_revision = max(first_revision or untimed, self.revision + 1)
            self.timeline_revision = self.revision

    def apply_once(self, command: Command, user: User | None) -> Result:
        """Apply a command unless it is a duplicate."""
        if command.session is None:
            return self.dispatch_command(command, user)
        client, sequence = command.session
        if client >= 2**63:
            return self.apply_keyed(command, user, client, sequence)
        known = self.sessions.lookup(client, sequence, self.applied_index)
        if known == "new":
            known = self.dispatch_command(command, user)
            self.sessions.save(client, sequence, known)
        return known if isinstance(known, Result) else Result(Status.SESSION_EXPIRED, 0, 0)

    def apply_keyed(self, command: Command, user: User | None, high: int, low: int) -> Result:
        fingerprint = fingerprint_of(*command[:5], *command[6:])
        known = self.sessions.lookup_key(high, low, fingerprint)
        if isinstance(known, Result):
            return known
        if known == "new":
            known = self.dispatch_command(command, user)
            deadline_ms = self.time_ms + RETENTION_MS if self.version >= 12 and high >> 32 != 2**32 - 1 else 0
            self.sessions.save_key(IdempotencyEntry(high, low, self.applied_index, fingerprint, known, deadline_ms))
        self.sessions.expire_keys(self.time_ms)
        return known if isinstance(known, Result) else Result(Status.INVALID_REQUEST, 0, 0)

    def dispatch_command(self, command: Command, user: User | None = None) -> Result:
        """Apply a command. It gets a new revision if it changes anything."""
        if user is not None and not self.allows(user, command):
            return Result(Status.PERMISSION_DENIED, 0, self.revision)
        before = len(self.events)
        if command.kind == Kind.ENTRY_ADVANCE_REVISION:
            self.revision += int.from_bytes(command.value, "little") == self.revision
            result = Result(Status.OK, 0, self.revision)
        elif command.kind == Kind.ENTRY_COMPACT:
            result = Result(self.compact(int.from_bytes(command.value, "little")), 0, self.revision)
        elif command.kind == Kind.ENTRY_TXN:
            result = self.apply_txn(command.value, command.db)
        elif command.kind == Kind.ENTRY_LEASE:
            result = self.lease(command.value, user.user_id if user else 0)
        elif command.kind == Kind.ENTRY_DELETE_RANGE:
            result = self.delete_range(command.db, command.key, command.value)
        else:
            result = self.apply_command(command)
        self.finish_entry(self.events[before:])
        return result

    def compact(self, revision: int) -> Status:
        if revision <= self.compact_revision:
            return Status.COMPACTED
        if revision > self.revision:
            return Status.FUTURE_REVISION
        self.compact_revision = revision
        return Status.OK

    def finish_entry(self, events: list[Event]) -> None:
        """Finish the revision of an entry, and mark the pages of the collections that it has dropped as garbage."""
        self.finish_revision(events, bool(events))
        for head in [event.prev.value[: HEAD.size] for event in events if event.prev and event.prev.key_type]:
            if len(head) == HEAD.size and head[0] == HEAD_FORMAT and (collection := HEAD.unpack(head)[1]):
                self.store_private(PRIVATE + b"g" + collection.to_bytes(8, "big"), head)

    def finish_revision(self, events: list[Event], advances: bool) -> None:
        self.revision += advances
        self.deletions.commit([(event.db, event.key) for event in events if event.record is None], self.revision)

    # -- effects of Redis commands -------------------------------------------------------------------------------------

    def apply_effects(self, entry: EffectsEntry) -> Status:
        if not entry.follows(self.revision):
            return Status.INVALID_REQUEST
        if entry.time_ms:
            self.set_time(entry.time_ms)
        before = len(self.events)
        for effect in entry.effects:
            if effect.key.startswith(PRIVATE) and effect.kind <= EXPIRE:
                old = self.private.pop(effect.key, None)
                if effect.kind == WRITE:
                    self.store_private(effect.key, effect.value(old.value if old else b""))
            elif effect.kind <= EXPIRE:
                db, key = decode_key(effect.key)
                old = self.databases[db].get(key)
                if effect.kind == WRITE:
                    value = effect.value(old.value if old else b"")
                    self.change(Cause.CHANGED, db, key, value, effect.lease, effect.key_type)
                elif old is not None:
                    self.change(Cause.DELETED if effect.kind == DELETE else Cause.EXPIRED, db, key)
                elif effect.kind == EXPIRE:     # a time entry in flight has deleted it
                    continue
            if effect.flags & ENDS_REVISION:
                self.finish_revision(self.events[before:], True)        # even if it only created and deleted a key
                before = len(self.events)
        return Status.OK

    def store_private(self, key: bytes, value: bytes) -> None:
        self.private[key] = Record(max(self.revision, 1), 1, 1, 0, value)

    # -- one key -----------------------------------------------------------------------------------------------------

    def apply_command(self, command: Command) -> Result:
        kind, key, value, compare, lease, _, db, key_type, keeps, replaces_type = command
        old = self.databases[db].get(key)
        current = old.mod_revision if old else 0
        if compare is not None and compare != current:
            return Result(Status.PRECONDITION_FAILED, 0, current)
        if old and old.key_type and kind in NEEDS_STRING:
            return Result(Status.WRONG_TYPE, 0, self.revision)
        keeps_type = kind == Kind.ENTRY_PUT and self.version >= 12 and not replaces_type
        if keeps_type and old and old.key_type not in (0, key_type):
            return Result(Status.WRONG_TYPE, 0, self.revision)
        if keeps and old is None:
            return Result(Status.KEY_REQUIRED, 0, self.revision)
        if old and keeps & KEEP_VALUE:
            if old.key_type:
                return Result(Status.WRONG_TYPE, 0, self.revision)
            value = old.value
        change = DECIDE[kind](old.value if old else None, value)
        if not change.changes:
            return Result(change.status, 0, self.revision)
        if change.value is not None:
            if old is not None and old.lease and (kind in KEEPS_LEASE or keeps & KEEP_LEASE):
                lease = old.lease
            elif lease is not None and lease >= TTL_FLAG:
                absolute = shift_deadline(lease - ABSOLUTE_FLAG, -self.offset_ms)
                lease = absolute if lease & ABSOLUTE_FLAG else (lease + self.time_ms) % 2**64
            elif lease is not None and lease not in self.leases:
                return Result(Status.LEASE_NOT_FOUND, 0, self.revision)
        payload = change.payload_for(old.in_unix_time(self.offset_ms).encode() if old else b"")
        cause = Cause.CHANGED if change.value is not None else Cause.DELETED
        self.change(cause, db, key, change.value, lease or 0, key_type)
        created = FrameFlag.CREATED if old is None else 0
        return Result(change.status, created, self.revision + 1, payload)

    def change(
        self, cause: int, db: int, key: bytes, value: bytes | None = None, lease: int = 0, key_type: int = 0
    ) -> None:
        old, now = self.databases[db].pop(key, None), self.revision + 1
        new = None
        if value is not None:
            created, version = (old.create_revision, old.version + 1) if old else (now, 1)
            new = Record(now, created, version, lease, value, key_type)
            self.databases[db][key] = new
        self.events.append(Event(cause, now, key, old, new, db))

    def delete_range(self, db: int, start: bytes, end: bytes) -> Result:
        keys = [key for key, _ in self.view(db).items(start, end)]
        for key in keys:
            self.change(Cause.DELETED, db, key)
        return Result(Status.OK, 0, self.revision + bool(keys), len(keys).to_bytes(8, "little"))

    # -- transactions ------------------------------------------------------------------------------------------------

    def apply_txn(self, steps: bytes, db: int) -> Result:
        before, events = {number: dict(records) for number, records in self.databases.items()}, len(self.events)
        transaction = decode(steps)
        self.path = self.path_of(transaction, db) if transaction.etcd_rules else None
        try:
            payload = self.run(transaction, db, self.result_limit)
        except Failed as failed:
            self.databases = defaultdict(dict, before)
            del self.events[events:]
            return Result(failed.args[0], 0, self.revision)
        return Result(Status.OK, 0, self.revision + (len(self.events) > events), payload)

    def path_of(self, transaction: Transaction, db: int) -> list[bool]:
        """Return whether the comparisons hold now, for a transaction and for those that it will execute."""
        path = [all(self.holds(compare, db_of(compare, db), etcd_rules=True) for compare in transaction.compares)]
        for step in transaction.then if path[0] else transaction.otherwise:
            if step.opcode == Opcode.TXN:
                path += self.path_of(decode(command_of(step, db).value), db_of(step, db))
        return path

    @property
    def step_revision(self) -> int:
        """The revision of the state within an entry, as etcd reports it."""
        return max(self.revision, self.events[-1].revision if self.events else 0)

    def run(self, transaction: Transaction, db: int, left_bytes: int) -> bytes:
        """Run a transaction and return its payload. Raise Failed if a step fails or `left_bytes` are exceeded."""
        if self.path is None:
            held = all(self.holds(compare, db_of(compare, db)) for compare in transaction.compares)
        else:
            held = self.path.pop(0)
        payload = held.to_bytes(8, "little")
        for step in transaction.then if held else transaction.otherwise:
            result = self.step(step, db_of(step, db), left_bytes - len(payload) - RESULT_BYTES)
            payload += (result if self.path is None else result._replace(revision=self.step_revision)).encode()
            if len(payload) > left_bytes:
                raise Failed(Status.TRANSACTION_TOO_LARGE)
        return payload

    def holds(self, compare: Compare, db: int, etcd_rules: bool = False) -> bool:
        if compare.what == CompareTarget.DELETION_OF:
            return RELATIONS[compare.relation](self.deletions.last(db, compare.key, self.revision), compare.operand)
        found = self.view(db).items(compare.key, compare.key + b"\0" if compare.end is None else compare.end)
        records = [record.visible() for _, record in found] or [None]
        return all(compare.holds(record, etcd_rules) for record in records)

    def step(self, step: Step, db: int, left_bytes: int) -> Result:
        if step.opcode == Opcode.GET:
            found = self.get(step.body[4:], db)
            return Result(Status.KEY_NOT_FOUND if found is None else Status.OK, 0, self.revision, found or b"")
        if step.opcode == Opcode.SCAN:
            _, flags, start, end, _, limit, limit_bytes = SCAN.unpack_from(step.body)
            bounds = step.body[SCAN.size :][:start], step.body[SCAN.size + start :][:end]
            options = bool(flags & ScanFlag.REVERSE), bool(flags & ScanFlag.KEYS_ONLY)
            limit_bytes = min(limit_bytes or NO_LIMIT, self.result_limit)
            items, count, _, more = self.view(db).scan(*bounds, limit or NO_LIMIT, limit_bytes, *options)
            if self.path is not None:
                if more and count != limit:
                    raise Failed(Status.TRANSACTION_TOO_LARGE)
                head = struct.pack("<QII", self.step_revision, count, len(self.view(db).items(*bounds)))
                return Result(Status.OK, 0, self.revision, head + items)
            return Result(Status.OK, 0, self.revision, struct.pack("<QII", self.revision, count, 0) + items)
        command = command_of(step, db)
        if command.kind == Kind.ENTRY_TXN:
            return Result(Status.OK, 0, self.revision, self.run(decode(command.value), db, left_bytes))
        if command.kind == Kind.ENTRY_DELETE_RANGE:
            return self.delete_range(db, command.key, command.value)._replace(revision=self.revision)
        result = self.apply_command(command)
        if result.status not in (Status.OK, Status.KEY_NOT_FOUND):
            raise Failed(result.status)
        return result

    # -- leases and expiry ---------------------------------------------------------------------------------------------

    def allows(self, user: User, command: Command) -> bool:
        """Return whether a user may use all the leases that a command names."""
        if command.kind == Kind.ENTRY_TXN:
            transaction = decode(command.value)
            steps = [step for step in (*transaction.then, *transaction.otherwise) if step.opcode in KINDS]
            return all(self.allows(user, command_of(step, command.db)) for step in steps)
        op, lease_id = None, command.lease
        if command.kind == Kind.ENTRY_LEASE:
            op, lease_id, _ = struct.unpack("<B7xQQ", command.value)
        if op in (LeaseOp.GRANT, LeaseOp.GRANT_WITH_ID) or lease_id not in self.leases:
            return True
        owner = self.leases[lease_id].owner
        keys = self.keys_of(lease_id)
        if owner == user.user_id or (b"", b"") in user.writes or (command.db, command.key) in keys:
            return True
        if not keys:
            return not owner
        enough = any if op == LeaseOp.KEEP_ALIVE and not owner else all
        return enough(user.may_write(db, key) for db, key in keys)

    def lease(self, request: bytes, owner: int) -> Result:
        op, flag, lease_id, ttl_ms = struct.unpack("<BB6xQQ", request)
        is_pausable = flag == 1 and self.is_strict
        if op == LeaseOp.GRANT:
            follows_revision = self.version >= 12 and self.revision >= BLOCK // 5
            first = (self.revision if follows_revision else self.revision // BLOCK * BLOCK) + self.applied_index
            lease_id = next(one for one in range(first, 2**63, LEASE_ID_STRIDE) if one not in self.leases)
        if op in (LeaseOp.GRANT, LeaseOp.GRANT_WITH_ID):
            if lease_id in self.leases:
                return Result(Status.LEASE_EXISTS, 0, self.revision)
            self.leases[lease_id] = Lease(ttl_ms, self.time_ms + ttl_ms, owner, is_pausable)
            return Result(Status.OK, 0, self.revision, lease_id.to_bytes(8, "little"))
        if lease_id not in self.leases:
            return Result(Status.LEASE_NOT_FOUND, 0, self.revision)
        lease = self.leases[lease_id]
        if op == LeaseOp.KEEP_ALIVE and self.is_strict and 0 < lease.deadline <= self.time_ms:
            return Result(Status.LEASE_NOT_FOUND, 0, self.revision + self.end(lease_id, Cause.EXPIRED))
        if op == LeaseOp.KEEP_ALIVE:
            is_pausable = is_pausable or lease.is_pausable
            self.leases[lease_id] = lease._replace(deadline=self.time_ms + lease.ttl_ms, is_pausable=is_pausable)
            return Result(Status.OK, 0, self.revision, lease.ttl_ms.to_bytes(8, "little"))
        return Result(Status.OK, 0, self.revision + self.end(lease_id, Cause.DELETED))

    def keys_of(self, lease_id: int) -> list[tuple[int, bytes]]:
        return [(db, key) for db, key, record in self.all_records() if record.lease == lease_id]

    def end(self, lease_id: int, cause: int) -> bool:
        """Remove a lease and delete its keys. Return whether it had any."""
        del self.leases[lease_id]
        keys = self.keys_of(lease_id)
        for db, key in keys:
            self.change(cause, db, key)
        return bool(keys)

    def set_time(self, time_ms: int) -> None:
        self.time_ms = max(self.time_ms, time_ms)
        for lease_id, lease in self.leases.items():
            if not lease.deadline:      # restored from etcd
                self.leases[lease_id] = lease._replace(deadline=self.time_ms + lease.ttl_ms)

    def expire(self, time_ms: int, most: int, grace_ms: int, outage_ms: int = 0) -> None:
        self.set_time(time_ms)
        for lease_id, lease in self.leases.items():
            if outage_ms and lease.is_pausable and lease.deadline > self.time_ms - outage_ms:
                left_ms = lease.ttl_ms if outage_ms >= lease.ttl_ms else lease.deadline - (self.time_ms - outage_ms)
                self.leases[lease_id] = lease._replace(deadline=self.time_ms + min(left_ms, lease.ttl_ms))
        for lease_id, lease in self.leases.items():
            if grace_ms and lease.deadline <= self.time_ms:
                self.leases[lease_id] = lease._replace(deadline=self.time_ms + grace_ms)
        before = len(self.events)
        due = [(lease.deadline, 0, lease_id, 0, b"") for lease_id, lease in self.leases.items()]
        due += [(r.lease - TTL_FLAG, 1, 0, db, key) for db, key, r in self.all_records() if r.lease >= TTL_FLAG]
        for deadline, _, lease_id, db, key in sorted(due):
            if deadline > self.time_ms or len(self.events) - before >= most:
                break
            if lease_id:
                self.end(lease_id, Cause.EXPIRED)
            else:
                self.change(Cause.EXPIRED, db, key)
        self.finish_entry(self.events[before:])

    # -- the whole state -----------------------------------------------------------------------------------------------

    @property
    def state_hash(self) -> int:
        data = hash_of(self.stored_records())
        data += sum(digest_numbers(db, count, 0, 0, OF_KEY_COUNT) for db, count in self.key_counts().items() if db)
        data += digest_numbers(self.compact_revision, 0, 0, 0, OF_COMPACTION) if self.compact_revision else 0
        time = digest_numbers(self.time_ms, self.offset_ms % 2**64, 0, 0, OF_TIME) if self.time_ms else 0
        leases = sum(digest_numbers(lease_id, *lease.stored(), OF_LEASE) for lease_id, lease in self.leases.items())
        auth = hash_of(self.stored_auth().items())
        return (data + self.sessions.digest() + time + leases + auth + self.deletions.digest()) % MODULUS

    def key_counts(self) -> dict[int, int]:
        """Return the number of keys in each database that has any."""
        return {db: len(records) for db, records in sorted(self.databases.items()) if records}

    def stored_records(self) -> list[tuple[bytes, bytes]]:
        """Return the keys and records as a store holds them, ordered by database and then by key."""
        keys = [(encode_key(db, key), record.encode()) for db, key, record in self.all_records()]
        return keys + [(key, record.encode()) for key, record in sorted(self.private.items())]

    def stored_auth(self) -> dict[bytes, bytes]:
        version, document = self.auth
        return {b"A": version.to_bytes(8, "little") + document} if version else {}

    def stored_system_records(self) -> dict[bytes, bytes]:
        """Return the records other than keys that a store must persist."""
        leases = {
            b"L" + key.to_bytes(8, "big"): struct.pack("<QQQ", *lease.stored())[: 24 if lease.owner else 16]
            for key, lease in self.leases.items()
        }
        offset = self.offset_ms.to_bytes(8, "little", signed=True) if self.offset_ms else b""
        time = {b"T": self.time_ms.to_bytes(8, "little") + offset} if self.time_ms else {}
        packed = b"".join(struct.pack("<BQ", db, count) for db, count in self.key_counts().items() if db)
        counts = {b"K": packed} if packed else {}
        compaction = {b"C": self.compact_revision.to_bytes(8, "little")} if self.compact_revision else {}
        parts = self.sessions.records() | leases | time | self.stored_auth() | self.deletions.records()
        return parts | counts | compaction

    def view(self, db: int = 0) -> StateCopy:
        return StateCopy(dict(self.databases[db]), self.revision, self.offset_ms)


def db_of(part: Compare | Step, enclosing: int) -> int:
    return enclosing if part.db is None else part.db


def command_of(step: Step, enclosing_db: int) -> Command:
    _, command = decode_command(KINDS[step.opcode], step.body, NO_LIMIT)
    assert command is not None
    return command._replace(db=db_of(step, enclosing_db))


class StateCopy:
    """A view of one database at one revision."""

    def __init__(self, records: dict[bytes, Record], revision: int, offset_ms: int = 0) -> None:
        self.records = records
        self.offset_ms = offset_ms
        self.revision = revision

    def items(self, start: bytes = b"", end: bytes = b"", reverse: bool = False) -> list[tuple[bytes, Record]]:
        chosen = [(key, record) for key, record in self.records.items() if key >= start and (not end or key < end)]
        return sorted(chosen, reverse=reverse)

    def scan(
        self, start: bytes, end: bytes, limit: int, limit_bytes: int, reverse: bool = False, keys_only: bool = False
    ) -> tuple[bytes, int, bytes, bool]:
        """Return the encoded items, their count, the last key, and whether there are more."""
        page, count, last = b"", 0, b""
        for key, record in self.items(start, end, reverse):
            if count == limit or len(page) >= limit_bytes > 0:
                return page, count, last, True
            page += encode_item(key, record.in_unix_time(self.offset_ms), keys_only)
            count, last = count + 1, key
        return page, count, last, False


def encode_item(key: bytes, record: Record, keys_only: bool) -> bytes:
    value = b"" if keys_only else record.visible().value
    return ITEM_HEADER.pack(len(key), 0, len(value)) + record.header() + key + value
