"""Puts the changes of keys and the requests of tracking clients into the order of their execution (docs/adr/0085).

The changes come from the history, so no command or API can omit one. A request's footprint comes from the log, or from
this node's engine at the moment of a read.
"""

from collections.abc import Collection, Iterable
from typing import Protocol

from fastkv._core.codes import MAX_KEY_BYTES
from fastkv._core.marks import mark
from fastkv._core.redis.context import CommandTrait
from fastkv._core.redis.declarations.command_table import COMMANDS
from fastkv._core.redis.encoding.requests import ClientFlag, tracked_commands
from fastkv._core.redis.footprint import DbKey, Footprint
from fastkv._core.state.changes.changed_keys import ChangedKeys
from fastkv.kv.state_machine import StateMachine

MAX_CHANGES = 25_000
"""If more tracked keys change together, the listener is reset instead."""


class Listener(Protocol):
    """The caches of this node's clients. It ignores the IDs of other nodes' clients."""

    @property
    def prefixes(self) -> tuple[bytes, ...]:
        """The prefixes under which it needs all changes. They are sorted, and none starts with another."""

    @property
    def readers(self) -> Collection[bytes]:
        """The keys whose changes it needs, besides those under `prefixes`."""

    def begin_request(self, footprint: Footprint) -> None:
        """Handle a request, before its reads and changes. Its client may not have the reply yet."""

    def track(self, client_id: int, keys: Collection[DbKey], outdated: Iterable[DbKey] = ()) -> None:
        """Record that a client has read keys, of which the `outdated` ones have changed since."""

    def invalidate(self, keys: Iterable[DbKey], writer_id: int) -> None:
        """Handle changed keys. `writer_id` is 0 unless a tracking client has changed them."""

    def reset(self) -> None:
        """Assume that all keys have changed."""

    def send(self) -> None:
        """Send what the previous calls have queued."""


class ChangeFeed:
    """Feeds a listener from the current revision on. It exists only while a client tracks keys."""

    def __init__(self, machine: StateMachine, listener: Listener) -> None:
        self._machine, self._table, self._listener = machine, machine.table, listener
        self._revision = machine.revision

    @property
    def is_awaited(self) -> bool:
        """Whether any change could invalidate a cached key."""
        return bool(self._listener.readers or self._listener.prefixes)

    def advance(self) -> None:
        """Pass on what has been applied since the last call."""
        table, listener, logged = self._table, self._listener, self._table.effects.footprints
        if not logged and table.revision == self._revision:
            return
        if not table.history.compacted <= self._revision <= table.revision:
            self.restart()
            return
        table.effects.footprints, changes = [], ChangedKeys(table.history, self._revision)
        for revision, data in logged or ():
            footprint = Footprint.decode(data)
            self._pass_changes(changes, revision - footprint.has_changes)
            listener.begin_request(footprint)
            listener.track(footprint.client_id, footprint.overwritten)
            if footprint.has_flushed:
                listener.reset()
            self._pass_changes(changes, revision, footprint.client_id)
            listener.track(footprint.client_id, footprint.reads)
        self._pass_changes(changes, table.revision)
        listener.send()

    def _pass_changes(self, changes: ChangedKeys, until: int, writer_id: int = 0) -> None:
        if until > self._revision:
            self._revision, listener = until, self._listener
            keys = changes.take(until, listener.readers, listener.prefixes, MAX_CHANGES)
            if keys is None:
                listener.reset()
            elif keys:
                listener.invalidate(keys, writer_id)

    def restart(self) -> None:
        """Continue at the current revision, because the history lacks changes, as it does after a snapshot."""
        for _, data in self._table.effects.footprints or ():
            footprint = Footprint.decode(data)
            self._listener.track(footprint.client_id, footprint.overwritten | footprint.reads)
        self._revision, self._table.effects.footprints = self._table.revision, []
        self._listener.reset()
        self._listener.send()

    def add_unlogged(self, revision: int, footprint: Footprint) -> None:
        """Pass on a request that has seen all changes up to `revision`. After a long read, that may be an old one."""
        self.advance()
        self._listener.begin_request(footprint)
        keys = footprint.overwritten | footprint.reads if footprint.overwritten else footprint.reads
        outdated = () if footprint.is_part else self._changed_since(revision, keys)
        self._listener.track(footprint.client_id, footprint.overwritten if footprint.is_split else keys, outdated)
        self._listener.send()

    def _changed_since(self, revision: int, keys: Collection[DbKey]) -> Collection[DbKey]:
        if revision == self._revision or not keys:
            return ()
        mark("keys changed during a tracked read")
        history, names = self._table.history, {key for _, key in keys}
        if revision < history.compacted:
            return keys
        changed = ChangedKeys(history, revision).take(self._revision, names, (), MAX_CHANGES)
        return keys if changed is None else changed

    def add_declared(self, revision: int, requests: bytes, start: int, stop: int) -> None:
        """Pass on the declared keys of requests whose footprints may be missing. They were sent at `revision`."""
        for client_id, flags, db, commands in tracked_commands(requests, start, stop):
            footprint = Footprint(client_id, bool(flags & ClientFlag.TRACKS_READS), self._machine.limits.memory_bytes)
            for arguments in commands:
                for key in declared_keys(arguments)[0]:
                    footprint.add_read(db, key)
            self.add_unlogged(revision, footprint)


def declared_keys(arguments: list[bytes]) -> tuple[list[bytes], list[bytes]]:
    """Return the keys in a command's arguments that its client may cache, and those that the command may change."""
    if (command := COMMANDS.get(arguments[0].lower())) is None:
        return [], []
    keys = [key for key in dict.fromkeys(command.keys.find(arguments) or ()) if len(key) <= MAX_KEY_BYTES]
    if not command.traits & CommandTrait.WRITES:
        return keys, []
    return keys if command.traits & CommandTrait.RUNS_SCRIPT else [], keys
