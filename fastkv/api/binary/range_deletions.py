"""DELETE_RANGE on a shard. It covers all shards, unless the client has named this one in its HELLO.

Clients that route requests do that, and delete on each shard themselves. For one with `PINNED_CLIENT_ID`, the name only
guards against a wrong cluster.
"""

import hashlib
import struct
from collections.abc import Callable

from fastkv._core.codes import FrameFlag, Kind, Opcode, Status
from fastkv._core.log.command import decode_command
from fastkv.service.access.principal import Caller
from fastkv.service.cross_shard.access import IdempotencyKey
from fastkv.service.cross_shard.deletion import Fallback, RangeDeletion
from fastkv.service.cross_shard.identity import Identity
from fastkv.service.cross_shard.service import CrossShardService
from fastkv.service.requests.encoded import EncodedService
from fastkv.service.requests.results import WriteResult
from fastkv.service.shards.topology import Spawn
from fastkv.wire.client import IS_IDEMPOTENCY_KEY, client_key
from fastkv.wire.requests import DeleteRange

Reply = Callable[[int, int, bytes], None]
"""Sends the status, flags and body of a response."""

_PAIR = struct.Struct("<QQ")


class RangeDeletions:
    """The range deletions of a shard's binary clients."""

    def __init__(self, name: str, encoded: EncodedService, cross_shard: CrossShardService, spawn: Spawn) -> None:
        self._name, self._encoded, self._cross_shard, self._spawn = name, encoded, cross_shard, spawn
        self._unanswered: set[Reply] = set()

    def handle_request(self, caller: Caller, identity: Identity | None, body: bytes, db: int, reply: Reply) -> None:
        """Delete on this shard first, in order with the connection's other writes. Without `identity`, only here."""

        def deliver(status: int, flags: int, revision: int, payload: bytes) -> None:
            if status > Status.PRECONDITION_FAILED:
                reply(status, flags, payload)
            elif identity is None or status != Status.OK or not flags & FrameFlag.ONE_SHARD:
                reply(status, flags, revision.to_bytes(8, "little") + payload)
            else:
                self._unanswered.add(reply)
                here = WriteResult(revision, number=int.from_bytes(payload, "little"))
                self._spawn(self._delete_on_others(identity, body, db, here, reply))

        self._encoded.submit_frame(caller, Opcode.DELETE_RANGE, body, deliver, db)

    async def _delete_on_others(
        self, identity: Identity, body: bytes, db: int, here: WriteResult, reply: Reply
    ) -> None:
        command, name = decode_command(Kind.ENTRY_DELETE_RANGE, body), self._name
        keys = DeleteRange(command.key, command.value, db)
        # An idempotency key may be replayed after the response, and a new scan would then find newer keys.
        may_be_replayed = command.session is not None and command.session[0] & IS_IDEMPOTENCY_KEY
        fallback = Fallback.REFUSE if may_be_replayed else Fallback.EACH_OLD_KEY
        deletion = RangeDeletion(keys, _idempotency_key(name, command.session), fallback)
        deletion.tally_of(name).add_atomic(here)
        try:
            await self._cross_shard.delete(identity, deletion)
        except BaseException:
            self._fail(reply, "internal error")
            raise
        if failures := deletion.describe_failures():
            self._fail(reply, failures)
        elif reply in self._unanswered:
            self._unanswered.remove(reply)
            reply(Status.OK, 0, _PAIR.pack(here.revision, deletion.deleted))

    def _fail(self, reply: Reply, cause: str) -> None:
        """Respond with the only status that does not promise that nothing was done."""
        if reply in self._unanswered:
            self._unanswered.remove(reply)
            reply(Status.OUTCOME_UNKNOWN, 0, f"the range was deleted on only some shards: {cause}".encode())

    def close(self) -> None:
        """Answer the deletions in progress, which GOODBYE would declare not done."""
        for reply in list(self._unanswered):
            self._fail(reply, "the node is shutting down")


def _idempotency_key(shard: str, session: tuple[int, int] | None) -> IdempotencyKey | None:
    """Return the key under which other shards recognize a retry. They do not know this shard's sessions."""
    if session is None or session[0] & IS_IDEMPOTENCY_KEY:
        return session
    digest = hashlib.blake2b(_PAIR.pack(*session) + shard.encode(), digest_size=16, person=b"session").digest()
    return client_key(digest)
