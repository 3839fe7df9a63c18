"""MULTI, EXEC, DISCARD, WATCH and UNWATCH.

The connection and the session fill one `MultiQueue`. The connection sends a short transaction of data commands to the
engine itself, and leaves the EXEC of any other to this module.

EXEC sends the queued commands to the engine as one request, with the watched keys and the revisions at which they were
watched. Session commands, such as PUBLISH, run after the transaction has committed. SELECT runs in both places.
In a transaction with a script, the engine also executes PUBLISH, so that all messages keep their order.

As in Redis Cluster, a shard checks the slot of each command when it is queued, and that of the whole queue at EXEC.
Watched keys may be in any of its slots, and count as changed once their slot has moved. For a client that is served all
shards, WATCH and EXEC go to the shard of their keys, which must be the same.

Clients send a whole transaction before they read a reply. So any command rejected between WATCH and EXEC makes EXEC
fail.
"""

from collections.abc import Collection, Mapping, Sequence
from contextlib import nullcontext, suppress
from typing import NamedTuple

from fastkv._core.codes import Status
from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.declarations.declared_slot import declared_slot
from fastkv._core.redis.declarations.key_specs import NO_KEYS
from fastkv._core.redis.encoding.argument_list import Arguments
from fastkv._core.redis.encoding.requests import decode_list
from fastkv._core.redis.errors import CROSS_SLOT, DISCARDED
from fastkv.api.redis.all_shards.table import check_transaction, needs_all_shards
from fastkv.api.redis.command_table import Command, find, with_session
from fastkv.api.redis.commands import many_slots, tracking
from fastkv.api.redis.commands.cluster import is_primary, redirect_watch
from fastkv.api.redis.errors import without_retry
from fastkv.api.redis.limits import LimitExceeded, ReplyBudget
from fastkv.api.redis.messaging.across_shards import prepare_messages
from fastkv.api.redis.replies import NULL_ARRAY, OK, CommandError, EncodedReply, Reply, SimpleString
from fastkv.api.redis.service_call import engine_error, to_reply
from fastkv.api.redis.session import Session
from fastkv.api.redis.topology.slots import wait_for_subscribers
from fastkv.api.redis.watched_keys import WatchedKeys
from fastkv.codec import escape_bytes
from fastkv.model.shard_map import slot_of
from fastkv.service.requests.command_request import NO_SLOT, CommandRequest
from fastkv.service.requests.slices import SMALL_STEPS, pause
from fastkv.service.shards.trial import MAX_KEY_EXCERPT_BYTES, Finding, describe_client

QUEUED = SimpleString("QUEUED")


class Step(NamedTuple):
    """How EXEC executes a queued command."""

    command: Command
    arguments: list[bytes]
    in_engine: bool
    on_session: bool
    """Whether it runs after the transaction has committed."""


async def begin(session: Session, arguments: Sequence[bytes]) -> Reply:
    """MULTI."""
    if session.queue.is_open:
        raise CommandError("ERR MULTI calls can not be nested")
    session.queue.open()
    return OK


def check_command_slot(session: Session, command: Command, arguments: list[bytes]) -> int:
    """Return the slot of a command, for `queue`. Raise CommandError unless this shard serves it."""
    keys = NO_KEYS if session.service.local_shard.slots is None else command.routing_keys
    slot = declared_slot(keys, Arguments(arguments if keys is not NO_KEYS else ()))
    if session.queue.is_open or not session.spans_shards or command.name not in many_slots.NAMES:
        _require_slot(session, slot)
    return slot


def _require_slot(session: Session, slot: int) -> None:
    slots = session.service.local_shard.slots
    status = Status.OK if slots is None else Status(slots.status(slot))
    if status != Status.OK and not (status == Status.MOVED and session.spans_shards):
        text = CROSS_SLOT if status == Status.CROSS_SLOT else session.service.shards.redis_error(slot)
        raise CommandError(text.decode(), status.name)


def queue(session: Session, command: Command, arguments: list[bytes], slot: int) -> Reply:
    """Queue a command that the connection has not queued itself."""
    if command.permission:      # as in Redis, the whole transaction then fails
        session.require_permission(command.permission)
    if command.in_engine:
        check_transaction(session, command)
        session.require_db()
    if problem := session.queue.exceeded_limit(sum(map(len, arguments)), len(arguments)):
        raise CommandError(f"ERR {problem.decode()}")
    if not session.queue.has_failed:
        session.queue.append(arguments, slot)
    if command.name == "select":
        with suppress(CommandError):        # EXEC reports the error
            session.queue.db = session.run_local(arguments)[1]
    return QUEUED


async def flag_transaction_error(session: Session, arguments: Sequence[bytes], error: CommandError) -> CommandError:
    """Record that a command was refused before it could run, so that EXEC does nothing. Return the error to send."""
    name = arguments[0].lower()
    if name == b"exec":
        session.reset_transaction()
        return aborted(error)
    if session.queue.is_open:
        session.queue.open(has_failed=True)
        return without_retry(error)       # a client would retry on a new connection, outside the transaction
    if name == b"watch":
        with suppress(CommandError):        # then the watched keys are incomplete
            await session.watched.add(session.state.db, arguments[1:], session.service.request_limits)
        session.watched.is_incomplete |= session.state.db_unknown or error.code == "FRAME_TOO_LARGE"
    return error


def after_rejection(session: Session, name: bytes) -> None:
    """Account for commands that the connection rejected unseen, so that the rest of their transaction fails too.

    `name` is the last WATCH, MULTI, EXEC, DISCARD or RESET among them, in lower case, or empty. If one of them was
    SELECT, a call with that name comes first.
    """
    if name == b"select":
        session.forget_db()
    elif name in (b"exec", b"discard", b"reset"):
        session.reset_transaction()
    elif name == b"watch":
        session.reset_transaction()
        session.watched.is_incomplete = True
    elif name == b"multi" or session.queue.is_open:
        session.queue.open(has_failed=True)


async def discard(session: Session, arguments: Sequence[bytes]) -> Reply:
    """DISCARD."""
    if not session.queue.is_open:
        raise CommandError("ERR DISCARD without MULTI")
    session.reset_transaction()
    return OK


async def watch(session: Session, arguments: Sequence[bytes]) -> Reply:
    """WATCH key …: make EXEC fail if one of the keys changes before it."""
    if session.queue.is_open:
        raise CommandError("ERR WATCH inside MULTI is not allowed")
    session.watched.is_incomplete |= session.state.db_unknown
    db = session.require_db()
    slot = slot_of(arguments[0]) if session.spans_shards else NO_SLOT
    if slot == NO_SLOT:
        await redirect_watch(session, arguments[0])
    await session.watched.add(db, arguments, session.service.request_limits)
    reply = to_reply(await session.read(CommandRequest([[b"watch", *arguments]], db, slot=slot)))
    session.watched.slots |= {slot} - {NO_SLOT}
    await session.watched.confirm(db, arguments, int(reply[1:]))
    return OK


async def unwatch(session: Session, arguments: Sequence[bytes]) -> Reply:
    """UNWATCH."""
    session.watched = WatchedKeys()
    return OK


async def execute(session: Session, table: Mapping[bytes, Command]) -> Reply:
    """Execute the queue. `table` has all commands."""
    if not session.queue.is_open:
        raise CommandError("ERR EXEC without MULTI")
    commands, watched = session.queue.commands(), session.watched
    has_failed, changes_db = session.queue.has_failed, session.queue.db not in (-1, session.state.db)
    slot = session.queue.slot
    try:
        _require_slot(session, slot)
        shard_slot = _choose_slot(session, slot, watched.slots)
    except CommandError as error:
        raise aborted(error) from None
    finally:
        session.reset_transaction()
    if has_failed or watched.has_failed or (watched.is_redirected and not is_primary(session)):
        raise CommandError(DISCARDED.decode())
    steps, distinct = list[Step](), dict[str, Command]()
    for arguments in commands:
        command = find(table, arguments)
        distinct[command.name], in_engine = command, command.in_engine
        steps.append(Step(command, arguments, in_engine or command.name == "select", not in_engine))
        if len(steps) % SMALL_STEPS == 0:
            await pause()
    if session.service.trial.record is not None:
        await _note_for_trial(session, distinct.values(), slot, watched)
    with tracking.changing(session) if distinct.keys() & {"client|caching", "client|tracking"} else nullcontext():
        return await _run(session, steps, distinct.values(), watched, shard_slot, changes_db=changes_db)


def _choose_slot(session: Session, queued: int, watched: set[int]) -> int:
    """Return the slot that selects the shard of a transaction. Raise CommandError if it would need several shards."""
    slots = (watched | {queued}) - {NO_SLOT}
    if len(slots) > 1 and not session.service.routed_commands.have_one_owner(session.identity, slots):
        raise CommandError(CROSS_SLOT.decode(), Status.CROSS_SLOT.name)
    return min(watched, default=NO_SLOT) if queued == NO_SLOT else queued


async def _note_for_trial(session: Session, commands: Collection[Command], slot: int, watched: WatchedKeys) -> None:
    """Count a transaction that a split would break. `slot` is that of its commands, or negative if they have no key."""
    trial, client = session.service.trial, describe_client(session.info.peer, session.caller.name)
    for command in filter(needs_all_shards, commands):
        trial.note(Finding.REDIS_ALL_KEYS, f"{command.name.upper()} in MULTI {client}")
    if (key := await watched.find_in_other_slot(slot)) is not None:
        trial.note(Finding.REDIS_WATCH, f"WATCH '{escape_bytes(key[:MAX_KEY_EXCERPT_BYTES])}' {client}")


async def _run(
    session: Session, steps: list[Step], distinct: Collection[Command], watched: WatchedKeys, slot: int, *,
    changes_db: bool,
) -> Reply:  # fmt: skip
    for command in distinct:        # the only shard may have split since they were queued
        check_transaction(session, command)
    has_script = any(each.may_publish for each in distinct)
    if has_script:
        steps = [_publish_in_engine(session, step) for step in steps]
        await session.order_script()
    has_session_commands = any(step.on_session for step in steps)
    try:
        with session.shared_deadline():
            if any(each.name == "spublish" for each in distinct):
                await wait_for_subscribers(session)
            if has_session_commands:
                messages = [step for step in steps if step.on_session and step.command.publishes]
                channels = {(step.arguments[1], step.command.name == "spublish") for step in messages}
                await prepare_messages(session, channels)
                if not has_script and any(each.publishes for each in distinct):
                    await session.order_publish()
            writes = any(each.writes for each in distinct)
            encoded = await _run_in_engine(session, steps, watched, slot, writes=writes)
    except CommandError as error:
        if error.code == Status.PRECONDITION_FAILED.name:
            return NULL_ARRAY
        session.state.db_unknown |= changes_db and error.code == Status.OUTCOME_UNKNOWN.name
        raise without_retry(error) from None      # EXEC cannot be sent again without its commands
    if not has_session_commands:
        return EncodedReply(b"".join([b"*%d\r\n" % len(encoded), *encoded]))
    each = iter(encoded)
    replies: list[Reply] = [EncodedReply(next(each, b"")) if step.in_engine else None for step in steps]
    budget = ReplyBudget(session.service.request_limits)
    with suppress(LimitExceeded):       # the engine has its own limit
        budget.spend(sum(map(len, encoded)))
    session.command.in_exec = True
    await _run_on_session(session, steps, replies, budget)
    return replies


def _publish_in_engine(session: Session, step: Step) -> Step:
    """Move a PUBLISH to the engine, unless the session must refuse it."""
    if not step.command.publishes or step.arguments[1] in session.service.internal_channels:
        return step
    return step._replace(in_engine=True, on_session=False)


async def _run_in_engine(
    session: Session, steps: Sequence[Step], watched: WatchedKeys, slot: int, *, writes: bool
) -> list[bytes]:
    """Execute the transaction, and return the encoded replies of the engine's commands."""
    if not watched and all(step.on_session for step in steps):
        return []
    commands = [step.arguments for step in steps if step.in_engine]
    watches = await watched.take()
    state = session.state
    request = CommandRequest(commands, state.db, state.protocol, watches, tracking=session.tracking, slot=slot)
    if writes:
        reply = await session.write(request._replace(ticket=session.connection.take_ticket(commands)))
    else:
        reply = await session.read(request)
    if reply.status != Status.OK:
        raise aborted(engine_error(reply))
    return decode_list(reply.payload)


def aborted(error: CommandError) -> CommandError:
    """Return the reply of an EXEC that has done nothing because of an error."""
    if str(error).startswith(("MOVED ", "CROSSSLOT ")):     # cluster clients act on these
        return error
    reason = str(without_retry(error)).removeprefix("ERR ")
    return CommandError(f"EXECABORT Transaction discarded because of: {reason}", error.code)


async def _run_on_session(session: Session, steps: Sequence[Step], replies: list[Reply], budget: ReplyBudget) -> None:
    """Run the session commands after the transaction has committed, and store their results in `replies`."""
    dropped = CommandError("ERR the command was executed, but its reply exceeds the size limit of the EXEC reply")
    moved = CommandError("NOTDONE the channel's slot has moved during EXEC; send only this command again", "MOVED")
    for index, step in enumerate(steps):
        if not step.on_session:
            continue
        try:
            replies[index] = await step.command.run(session, step.arguments)
        except CommandError as error:
            # MOVED would make a client repeat a transaction that has committed.
            replies[index] = moved if error.code == Status.MOVED.name else without_retry(error).with_traceback(None)
        try:
            budget.add(replies[index])
        except LimitExceeded:
            replies[index] = dropped
        await pause()


def build_commands(table: Mapping[bytes, Command]) -> list[Command]:
    """Return the commands of this module. EXEC looks the queued ones up in `table`."""

    async def run(session: Session, arguments: Sequence[bytes]) -> Reply:
        """EXEC: return the replies of all queued commands, including errors, or nil if a watched key has changed."""
        return await execute(session, table)

    commands = (
        Command("multi", 1, Spec(flags="noscript loading stale fast allow_busy"), on_session=begin, queueable=False),
        Command("exec", 1, Spec(flags="noscript loading stale skip_slowlog"), on_session=run, queueable=False),
        Command(
            "discard", 1, Spec(flags="noscript loading stale fast allow_busy"), on_session=discard, queueable=False
        ),
        with_session("watch", watch)._replace(queueable=False),
        Command("unwatch", 1, Spec(flags="noscript loading stale fast allow_busy"), on_session=unwatch),
    )
    return [command._replace(topic="transactions") for command in commands]
