"""Runs a part of a command on every shard, as the client's user. Each shard's reply is in RESP2."""

from collections.abc import Awaitable, Callable, Sequence
from typing import Any

from fastkv._core.codes import Status
from fastkv.api.redis.all_shards.parts import PARTS
from fastkv.api.redis.errors import command_timeout_s, error_for_failure
from fastkv.api.redis.limits import ReplyBudget
from fastkv.api.redis.replies import CommandError, Reply, encode
from fastkv.api.redis.session import Session
from fastkv.errors import FastKVError, OutcomeUnknown, Unavailable
from fastkv.service.cross_shard.access import Access, RemoteAccess
from fastkv.service.requests.slices import pause
from fastkv.wire.resp import RespReader
from fastkv.wire.shards import Description, Part

PARSED_BYTES = 32 << 10
"""How much of a reply is parsed in one step."""

Here = Callable[[], Awaitable[Reply]]
"""Executes a command on this node's shard, in the client's own session."""


class _Refused(FastKVError):
    """A shard's error reply, which repeating the command would not change."""

    def __init__(self, error: CommandError) -> None:
        super().__init__(str(error))
        self.code = error.code


class _Gathering:
    """The `coverage.Action` that collects the replies."""

    def __init__(
        self, session: Session, part: Part, words: Sequence[bytes], db: int, here: Here | None, *, writes: bool
    ) -> None:
        self._session, self._part, self._words, self._db, self._writes = session, part, words, db, writes
        self._here = here or (lambda: PARTS[part](session.clients, session.caller, db, words))
        self._budget = ReplyBudget(session.service.request_limits)
        self.replies: dict[str, bytes] = {}
        """By shard. It includes those that a split has made void, because a write has still taken effect."""
        self.accepted: list[bytes] = []
        self.overlaps = False
        """Whether slots have moved so that two accepted replies cover them."""

    async def run(self, access: Access) -> bytes:
        try:
            if isinstance(access, RemoteAccess):
                reply = await access.run_redis(self._part, self._words, self._db, writes=self._writes)
            else:
                reply = encode(await self._here(), 2)
            if reply.startswith(b"-"):
                raise CommandError(reply[1:-2].decode(errors="surrogateescape"))
            self._budget.spend(len(reply))
        except CommandError as error:
            word, _, text = str(error).partition(" ")
            if word == "UNCERTAIN" and self._writes:
                raise OutcomeUnknown(text) from None
            raise (Unavailable(text) if word in ("LOADING", "NOTDONE", "UNCERTAIN") else _Refused(error)) from None
        self._session.command.memory_bytes += len(reply)
        self.replies[access.name] = reply
        return reply

    def accept(self, result: bytes, slots: int, shard: Description) -> None:
        self.accepted.append(result)
        self.overlaps |= slots != shard.cluster.slots

    async def cover(self) -> dict[str, FastKVError]:
        """Return the error of each shard that has failed."""
        service = self._session.service
        is_large = self._part is Part.COMMAND and not self._writes
        timeout_s = command_timeout_s(service.config)
        return await service.cross_shard.cover(self._session.identity, self, timeout_s, is_large=is_large)


def _not_done(session: Session, failures: dict[str, FastKVError]) -> CommandError:
    """Return the error of a command that has changed nothing. This shard's refusal keeps the words of Redis."""
    if isinstance(own := failures.get(session.service.local_shard.name), _Refused):
        return CommandError(str(own), own.code)
    name, failure = min(failures.items(), key=lambda item: item[0])
    if isinstance(failure, _Refused):
        word, _, text = str(failure).partition(" ")
        return CommandError(f"{word} shard {name}: {text}", failure.code)
    return error_for_failure(failure, f"shard {name}: ")


async def read(
    session: Session, part: Part, words: Sequence[bytes] = (), db: int = 0, here: Here | None = None
) -> list[bytes]:
    """Return replies that cover each slot once. Raise CommandError if a shard fails. `Part.COMMAND` needs `here`."""
    while True:
        gathering = _Gathering(session, part, words, db, here, writes=False)
        if failures := await gathering.cover():
            raise _not_done(session, failures)
        if not gathering.overlaps:
            return gathering.accepted


async def read_values(
    session: Session, part: Part, words: Sequence[bytes] = (), db: int = 0, here: Here | None = None
) -> list[Any]:
    """Return the decoded replies of `read`."""
    values: list[Any] = []
    for reply in await read(session, part, words, db, here):
        reader = RespReader()
        for at in range(0, len(reply), PARSED_BYTES):
            values += (value for value, _ in reader.feed(reply[at : at + PARSED_BYTES]))
            await pause()
    return values


async def write(
    session: Session, words: Sequence[bytes], db: int, here: Here, is_repetition: Callable[[str], object] | None = None
) -> tuple[bytes, bool]:
    """Execute a command on all shards. Return one shard's reply, and whether others had executed it before.

    `is_repetition` recognizes the error with which those refuse it. Raise CommandError, which is UNCERTAIN unless no
    shard has changed.
    """
    await read(session, Part.READY)     # so that a shard that is down fails the command before any has changed
    gathering = _Gathering(session, Part.COMMAND, words, db, here, writes=True)
    refusals = await gathering.cover()
    failures = {name: error for name, error in refusals.items() if not (is_repetition and is_repetition(str(error)))}
    if not gathering.replies and not any(isinstance(error, OutcomeUnknown) for error in failures.values()):
        raise _not_done(session, failures or refusals)
    if failures:
        causes = "; ".join(f"shard {name}: {failures[name]}" for name in sorted(failures))
        text = f"UNCERTAIN the command may have been executed on only some shards, so repeat it: {causes}"
        raise CommandError(text, Status.OUTCOME_UNKNOWN.name)
    return next(iter(gathering.replies.values())), bool(refusals)
