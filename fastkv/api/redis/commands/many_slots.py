"""The commands whose keys may be in any slots, because they need not be atomic. Each slot gets a request of its own."""

from collections import defaultdict
from collections.abc import Iterator, Sequence

from fastkv._core.codes import Status
from fastkv._core.frontend.denials import key_denied
from fastkv._core.operations import KeyAccess
from fastkv._core.redis.context import CommandTrait
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.errors import error_for_status
from fastkv.api.redis.limits import ReplyBudget
from fastkv.api.redis.replies import CommandError, EncodedReply, Reply
from fastkv.api.redis.service_call import engine_error
from fastkv.api.redis.session import Session
from fastkv.model.shard_map import slot_of
from fastkv.service.cross_shard.routed_commands import RoutedRequest
from fastkv.service.requests.command_request import CommandRequest
from fastkv.service.requests.results import Failure
from fastkv.service.requests.slices import in_chunks

NAMES = frozenset({"mget", "exists", "touch", "del", "unlink"})


async def execute(session: Session, command: Command, keys: Sequence[bytes]) -> Reply:
    """Execute one of `NAMES`."""
    db, positions = session.require_db(), defaultdict[int, list[int]](list)
    async for chunk in in_chunks(range(len(keys))):
        for at in chunk:
            positions[slot_of(keys[at])].append(at)
            if command.writes:
                _require_access(session, command, keys[at], db)
    tracker_id, flags = session.tracking
    # With a client ID, the engine stops after large replies, so that they count against the budget in time.
    tracking = tracker_id or session.id, flags
    common = session.labelled(CommandRequest([], db, session.state.protocol, tracking=tracking))
    name, replies = command.name.encode(), dict[int, bytes]()
    async for slots in in_chunks(list(positions)):
        commands = {slot: [name, *(keys[at] for at in positions[slot])] for slot in slots}
        parts = {slot: RoutedRequest(common._replace(commands=[words], slot=slot)) for slot, words in commands.items()}
        await _run(session, parts, replies, writes=command.writes)
    if command.name != "mget":
        return sum(int(reply[1:]) for reply in replies.values())
    values = [b""] * len(keys)
    async for slots in in_chunks(list(positions)):
        for slot in slots:
            for at, value in zip(positions[slot], _split_array(replies.pop(slot)), strict=True):
                values[at] = value
    return EncodedReply(b"".join([b"*%d\r\n" % len(values), *values]))


def _require_access(session: Session, command: Command, key: bytes, db: int) -> None:
    """Refuse a deletion before any shard has begun it."""
    access = KeyAccess.WRITES | (0 if command.has(CommandTrait.WRITE_ONLY) else KeyAccess.READS)
    if (grants := session.caller.grants) is not None and key and not grants.covers(access, key, key + b"\0", db):
        raise error_for_status(Status.PERMISSION_DENIED, key_denied(session.caller, access, key, db=db))


async def _run(session: Session, parts: dict[int, RoutedRequest], replies: dict[int, bytes], *, writes: bool) -> None:
    """Add the reply of each part to `replies`. Raise CommandError if one fails."""
    session.state.wrote |= writes
    budget = ReplyBudget(session.service.request_limits)
    budget.spend(sum(map(len, replies.values())))
    while parts:
        async with session.timeout(Status.OUTCOME_UNKNOWN if writes else Status.TIMEOUT):
            await session.service.routed_commands.send(session.identity, parts.values(), writes=writes)
        errors: list[CommandError] = []
        for slot, result in [(slot, part.result) for slot, part in parts.items() if part.result is not None]:
            del parts[slot]
            if isinstance(result, Failure):
                errors.append(error_for_status(result.status, result.message))
            elif result.status != Status.OK:
                errors.append(engine_error(result))
            else:
                replies[slot] = result.payload
                budget.spend(len(result.payload))
        if errors and writes and (replies or any(each.code == Status.OUTCOME_UNKNOWN.name for each in errors)):
            cause = str(errors[0]).partition(" ")[2].removesuffix("; nothing was done")
            raise CommandError(f"UNCERTAIN only some of the keys may have been deleted: {cause}", errors[0].code)
        if errors:
            raise errors[0]


def _split_array(reply: bytes) -> Iterator[bytes]:
    """Yield the encoded elements of an array of strings and nulls."""
    at = reply.index(b"\n") + 1
    while at < len(reply):
        end = reply.index(b"\n", at) + 1
        if reply[at : at + 1] == b"$" and (length := int(reply[at + 1 : end])) >= 0:
            end += length + 2
        yield reply[at:end]
        at = end
