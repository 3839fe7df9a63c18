"""The CLIENT command.

LIST, KILL, UNBLOCK, PAUSE and UNPAUSE run on this node first, which validates their arguments, and then on every
reachable peer. PAUSE and UNPAUSE reply OK only if that is every member.
Seeing other users' connections requires the `status` permission, and killing or unblocking them requires `members`.
"""

import asyncio
import time
from collections.abc import Callable, Sequence

from fastkv._core.codes import Status
from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.redis.encoding.requests import Unexecuted
from fastkv.api.redis.acl.acl_rules import escape_name
from fastkv.api.redis.client_pause import PauseMode
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.commands.arguments import parse_int64
from fastkv.api.redis.commands.connection_commands import DEFAULT_USER, user_name, validate_name
from fastkv.api.redis.commands.tracking import redirect_of
from fastkv.api.redis.limits import ReplyBudget
from fastkv.api.redis.messaging.pubsub_registry import CHANNEL, PATTERN, SHARD_CHANNEL
from fastkv.api.redis.replies import NO_REPLY, OK, SYNTAX_ERROR, CommandError, Reply, VerbatimString, printable
from fastkv.api.redis.session import ClientRegistry, Session
from fastkv.net.peer_address import format_address
from fastkv.service.requests.slices import in_chunks
from fastkv.wire.peer_requests import ClientCommand, PeerReply

TYPES = (b"normal", b"master", b"replica", b"slave", b"pubsub")


def _format_client(session: Session) -> str:
    """Return a line of CLIENT LIST."""
    connection, io = session.connection, session.connection.io_state
    fields = {
        "id": session.id,
        "addr": format_address(connection.get_extra_info("peername")),
        "laddr": format_address(connection.get_extra_info("sockname")),
        "fd": io["fd"],
        "name": session.info.name.decode(),
        "age": int(time.monotonic() - session.info.started_at),
        "idle": int(time.monotonic() - max(session.info.started_at, min(connection.active_s + 1, time.monotonic()))),
        "flags": _flags(session),
        "db": session.state.db,
        "sub": len(session.subscriber.names[CHANNEL]),
        "psub": len(session.subscriber.names[PATTERN]),
        "ssub": len(session.subscriber.names[SHARD_CHANNEL]),
        "multi": session.queue.count if session.queue.is_open else -1,
        "watch": len(session.watched.revisions),
        "qbuf": io["qbuf"],
        "qbuf-free": io["qbuf-free"],
        "argv-mem": blocked.memory_bytes if (blocked := session.connection.blocked) else session.command.memory_bytes,
        "multi-mem": len(session.queue),
        "rbs": io["rbs"],
        "rbp": io["rbs"],       # the buffer keeps the size of its peak
        "obl": io["obl"],
        "oll": io["oll"],
        "omem": connection.unread,
        "tot-mem": session.memory_bytes,
        "events": io["events"],
        "cmd": (session.state.last_command or b"NULL").decode(),
        "user": escape_name(user_name(session).decode()),
        "redir": redirect_of(session),
        "resp": session.state.protocol,
        "lib-name": session.info.library.decode(),
        "lib-ver": session.info.library_version.decode(),
    }
    return " ".join(f"{name}={value}" for name, value in fields.items())


def _flags(session: Session) -> str:
    flags = {
        "O": session.subscriber in session.clients.monitor.viewers, "P": session.subscriber.count,
        "x": session.queue.is_open, "b": session.is_waiting, "t": session.tracker,
        "r": session.state.stale, "T": session.state.no_touch,
    }  # fmt: skip
    return "".join(flag for flag, is_set in flags.items() if is_set) or "N"


def _visible(session: Session, permission: str) -> list[Session]:
    """Return this node's sessions if the caller has `permission`, and otherwise only those of the caller's user."""
    caller, sessions = session.caller, session.clients.sessions.values()
    if caller.has_redis_permission(permission):
        return list(sessions)
    if caller.name and not caller.revoked:
        return _sessions_of(session.clients, caller.name.encode())
    return [each for each in sessions if each.caller is caller]


def _sessions_of(clients: ClientRegistry, user: bytes) -> list[Session]:
    """Return a user's sessions, but not those of a removed user who had the same name."""
    return [each for each in clients.sessions.values() if each.caller.name.encode() == user and not each.caller.revoked]


async def _ask_peers(session: Session, permission: str, arguments: Sequence[bytes]) -> dict[str, PeerReply | None]:
    """Execute a subcommand on the sessions of the peers that `_visible` would return there."""
    caller = session.caller
    if caller.has_redis_permission(permission):
        return await session.service.peers.ask_all(ClientCommand(b"", list(arguments)))
    if caller.name and not caller.revoked:
        return await session.service.peers.ask_all(ClientCommand(caller.name.encode(), list(arguments)))
    return {}


async def answer_peer(clients: ClientRegistry, peer: str, request: ClientCommand) -> PeerReply:
    """Execute a subcommand for a client of another node."""
    sessions = _sessions_of(clients, request.user) if request.user else list(clients.sessions.values())
    try:
        match request.arguments:
            case [b"list", *arguments]:
                body = _list_local(sessions, arguments)
            case [b"kill", *arguments]:
                body = b"%d" % _kill_local(sessions, arguments, None)
            case [b"kill-removed", *names]:
                body = b"%d" % _kill_removed(sessions, names, None)
            case [b"unblock", *arguments] if arguments:
                body = b"%d" % await _unblock_local(sessions, arguments)
            case [b"pause", *arguments] if arguments:
                clients.pause.begin(*_parse_pause(arguments))
                await clients.pause.wait_for_writes()
                body = b"1"
            case [b"unpause"]:
                clients.pause.end()
                body = b"1"
            case _:
                raise CommandError(f"ERR unknown subcommand '{printable(request.arguments[0])}'")
    except CommandError as error:
        return PeerReply(Status.INVALID_REQUEST, str(error).encode(errors="surrogateescape"))
    if len(body) > clients.service.config.limits.peer_frame_bytes // 2:
        text = f"ERR the clients of {clients.service.config.node_id} exceed half of limits.peer_frame_bytes"
        return PeerReply(Status.FRAME_TOO_LARGE, f"{text}; select fewer with TYPE or ID".encode())
    return PeerReply(body=body)


def _body_of(reply: PeerReply) -> bytes:
    """Return a peer's result. Raise CommandError with its text if it is an error."""
    if reply.status != Status.OK:
        raise CommandError(reply.body.decode(errors="surrogateescape"))
    return reply.body


def _count_affected(replies: dict[str, PeerReply | None], *, at_most_one: bool) -> int:
    """Return the number of clients that the peers report. Raise CommandError if a missing reply leaves it unknown."""
    for peer, reply in replies.items():
        if reply is not None and reply.status != Status.OK:     # this node has accepted the same arguments
            raise CommandError(
                f"UNCERTAIN only some nodes have executed the command; {peer} may need an upgrade, because it replied: "
                f"{printable(reply.body)}",
                Status.OUTCOME_UNKNOWN.name,
            )
    count = sum(int(reply.body) for reply in replies.values() if reply is not None)
    silent = [peer for peer, reply in replies.items() if reply is None]
    if silent and not (count and at_most_one):
        raise CommandError(
            f"UNCERTAIN timed out waiting for {', '.join(silent)}, which may still execute the command",
            Status.OUTCOME_UNKNOWN.name,
        )
    return count


async def client_id(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT ID."""
    return session.id


async def get_name(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT GETNAME."""
    return session.info.name or None


async def set_name(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT SETNAME name."""
    session.set_name(validate_name(arguments[0], "Client names"))
    return OK


async def set_info(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT SETINFO LIB-NAME|LIB-VER value: record the client library."""
    what, value = arguments
    if what.lower() == b"lib-name":
        session.info.library = validate_name(value, what.decode())
    elif what.lower() == b"lib-ver":
        session.info.library_version = validate_name(value, what.decode())
    else:
        raise CommandError(f"ERR Unrecognized option '{printable(what)}'")
    return OK


async def info(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT INFO."""
    return VerbatimString(f"{_format_client(session)}\n".encode())


async def list_clients(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT LIST [TYPE type] [ID id …]: describe the connections of all reachable nodes."""
    if len(arguments) < 2 or arguments[0].lower() != b"id":
        return VerbatimString(await _list_all(session, arguments))
    ids: dict[bytes, None] = {}
    async for chunk in in_chunks(arguments[1:]):
        ids |= dict.fromkeys(chunk)
    return VerbatimString(b"".join([await _list_all(session, [b"id", *chunk]) async for chunk in in_chunks(list(ids))]))


async def _list_all(session: Session, arguments: Sequence[bytes]) -> bytes:
    async with session.timeout(Status.TIMEOUT), session.clients.listing:
        local = _list_local(_visible(session, "status"), arguments)
        replies = await _ask_peers(session, "status", [b"list", *arguments])
    return b"".join([local, *(_body_of(reply) for reply in replies.values() if reply is not None)])


def _list_local(shown: list[Session], arguments: Sequence[bytes]) -> bytes:
    match [arguments[0].lower() if arguments else b"", *arguments[1:]]:
        case [b""]:
            pass
        case [b"type", kind]:
            matches = _of_type(kind)
            shown = [each for each in shown if matches(each)]
        case [b"id", *ids] if ids:
            wanted = {parse_int64(each, "ERR Invalid client ID") for each in ids}
            shown = [each for each in shown if each.id in wanted]
        case _:
            raise CommandError(SYNTAX_ERROR)
    if shown:       # names have no limit of their own
        names = (name for each in shown for name in (each.info.name, each.info.library, each.info.library_version))
        ReplyBudget(shown[0].service.request_limits).spend(sum(map(len, names)))
    return "".join(f"{_format_client(each)}\n" for each in shown).encode()


def _of_type(kind: bytes) -> Callable[[Session], bool]:
    if kind.lower() not in TYPES:
        raise CommandError(f"ERR Unknown client type '{printable(kind)}'")
    if kind.lower() in (b"normal", b"pubsub"):
        return lambda session: (session.subscriber.count > 0) == (kind.lower() == b"pubsub")
    return lambda session: False


async def kill(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT KILL host:port | filter value …: close the connections that match all filters, on all nodes."""
    if len(arguments) > 1:
        arguments = await _last_filters(arguments)
    await session.confirm_permissions()
    killed = _kill_local(_visible(session, "members"), arguments, session)
    at_most_one = len(arguments) == 1 or any(name.lower() in (b"id", b"addr") for name in arguments[::2])
    if not (killed and at_most_one):
        killed += _count_affected(await _ask_peers(session, "members", [b"kill", *arguments]), at_most_one=at_most_one)
    if len(arguments) > 1:
        if not killed:      # a removed user may still have had connections
            _check_users_exist(session, arguments)
        return killed
    if not killed:
        raise CommandError("ERR No such client")
    return OK


async def _last_filters(options: Sequence[bytes]) -> list[bytes]:
    """Check the options of CLIENT KILL, and return the last value of each. As in Redis, it replaces the others."""
    last: dict[bytes, bytes] = {}
    async for chunk in in_chunks(options):
        _parse_kill_filters(chunk)
        last |= zip(map(bytes.lower, chunk[::2]), chunk[1::2], strict=True)
    return [word for option in last.items() for word in option]


def _check_users_exist(session: Session, filters: Sequence[bytes]) -> None:
    """Raise CommandError if a filter names an unknown user, and the caller may know that."""
    for name, value in zip(filters[::2], filters[1::2], strict=True):
        is_known = value == DEFAULT_USER or value.decode(errors="replace") in session.service.access.users
        if name.lower() == b"user" and not is_known and session.caller.has_permission("users"):
            raise CommandError(f"ERR No such user '{printable(value)}'")


def _kill_local(sessions: list[Session], arguments: Sequence[bytes], session: Session | None) -> int:
    """Close those of `sessions` that match, and return their number. `session` sent the command."""
    if len(arguments) == 1:
        filters, skip_me = [_with_address("peername", arguments[0])], False
    else:
        filters, skip_me = _parse_kill_filters(arguments)
    killed = 0
    for each in sessions:
        if all(matches(each) for matches in filters) and not (skip_me and each is session):
            killed += 1
            if each is session:
                each.command.is_last = True
            else:
                each.connection.close()
    return killed


async def kill_removed(session: Session, names: Sequence[bytes]) -> None:
    """Close the connections of removed users on all linked nodes. Any others have no permissions."""
    _kill_removed(list(session.clients.sessions.values()), names, session)
    peers, request = session.service.peers, ClientCommand(b"", [b"kill-removed", *names])
    for stalled in set(peers.linked).difference(peers.reachable):
        peers.spawn(peers.ask(stalled, request))
    await peers.ask_all(request)


def _kill_removed(sessions: list[Session], names: Sequence[bytes], session: Session | None) -> int:
    removed = set(names) - {b""}        # that is the name of callers without a user
    # This node may not have applied the removal yet, so their permissions are no criterion.
    theirs = [each for each in sessions if each.caller.name.encode() in removed]
    return _kill_local(theirs, [b"skipme", b"no"], session)


def _parse_kill_filters(options: Sequence[bytes]) -> tuple[list[Callable[[Session], bool]], bool]:
    """Return the filters of CLIENT KILL and the value of SKIPME."""
    if len(options) % 2:
        raise CommandError(SYNTAX_ERROR)
    filters: dict[tuple[str, bytes], Callable[[Session], bool]] = {}    # a repeated filter is tried only once
    skip_me = True
    for name, value in zip(options[::2], options[1::2], strict=True):
        match name.lower(), value.lower():
            case b"id", _:
                filters["id", value] = _with_id(parse_int64(value, "ERR client-id should be greater than 0"))
            case b"type", kind:
                filters["type", kind] = _of_type(value)
            case b"user", _:
                filters["user", value] = _of_user(value)
            case b"addr", _:
                filters["addr", value] = _with_address("peername", value)
            case b"laddr", _:
                filters["laddr", value] = _with_address("sockname", value)
            case b"maxage", _:
                filters["maxage", b""] = _with_age(parse_int64(value, "ERR maxage is not an integer or out of range"))
            case b"skipme", b"yes" | b"no":
                skip_me = value.lower() == b"yes"
            case _:
                raise CommandError(SYNTAX_ERROR)
    return list(filters.values()), skip_me


def _with_id(client: int) -> Callable[[Session], bool]:
    if client <= 0:
        raise CommandError("ERR client-id should be greater than 0")
    return lambda session: session.id == client


def _with_age(age_s: int) -> Callable[[Session], bool]:
    if age_s <= 0:
        raise CommandError("ERR maxage should be greater than 0")
    return lambda session: time.monotonic() - session.info.started_at >= age_s


def _of_user(name: bytes) -> Callable[[Session], bool]:
    return lambda session: user_name(session) == name


def _with_address(end: str, address: bytes) -> Callable[[Session], bool]:
    return lambda session: format_address(session.connection.get_extra_info(end)).encode() == address


async def unblock(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT UNBLOCK id [TIMEOUT|ERROR]: end a client's blocked command. Return 1 if it had one, otherwise 0."""
    await session.confirm_permissions()
    if await _unblock_local(_visible(session, "members"), arguments):
        return 1
    if parse_int64(arguments[0]) in session.clients.sessions:
        return 0
    return _count_affected(await _ask_peers(session, "members", [b"unblock", *arguments]), at_most_one=True)


async def _unblock_local(sessions: list[Session], arguments: Sequence[bytes]) -> bool:
    if len(arguments) > 2:
        raise CommandError("ERR unknown subcommand or wrong number of arguments for 'unblock'. Try CLIENT HELP.")
    reason = arguments[1].lower() if len(arguments) == 2 else b"timeout"
    if reason not in (b"timeout", b"error"):
        raise CommandError("ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
    client = parse_int64(arguments[0])
    session = next((each for each in sessions if each.id == client), None)
    if session is None or (blocked := session.connection.blocked) is None or blocked.is_cancelled:
        return False
    ended: asyncio.Future[int] = asyncio.get_running_loop().create_future()
    blocked.on_end = ended.set_result
    blocked.cancel(b"-UNBLOCKED client unblocked via CLIENT UNBLOCK\r\n" if reason == b"error" else b"")
    async with session.timeout(Status.OUTCOME_UNKNOWN):
        return await asyncio.shield(ended) == Unexecuted.CANCELLED


async def pause(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT PAUSE milliseconds [WRITE|ALL]: hold the commands of Redis clients on all nodes."""
    mode, duration_ms = _parse_pause(arguments)
    session.clients.pause.begin(mode, duration_ms)
    async with session.timeout(Status.OUTCOME_UNKNOWN):
        peers = session.service.peers.ask_all(ClientCommand(b"", [b"pause", *arguments]))
        replies, _ = await asyncio.gather(peers, session.clients.pause.wait_for_writes())
    _require_all_members(session, replies, "may still accept writes")
    return OK


def _require_all_members(session: Session, replies: dict[str, PeerReply | None], otherwise: str) -> None:
    """Raise CommandError unless all other members have confirmed. An unreachable one may still serve its clients."""
    _count_affected(replies, at_most_one=False)
    members = {each.node_id for each in session.service.status().membership.members}
    if missing := sorted(members - {session.service.config.node_id, *replies}):
        raise CommandError(
            f"UNCERTAIN cannot reach {', '.join(missing)}, which {otherwise}; the other nodes have executed the "
            "command. Repeat it when all members are reachable",
            Status.OUTCOME_UNKNOWN.name,
        )


def _parse_pause(arguments: Sequence[bytes]) -> tuple[PauseMode, int]:
    """Return the mode and the duration in milliseconds."""
    if len(arguments) > 2:
        raise CommandError("ERR unknown subcommand or wrong number of arguments for 'pause'. Try CLIENT HELP.")
    mode = {b"write": PauseMode.WRITE, b"all": PauseMode.ALL}.get(arguments[1].lower() if arguments[1:] else b"all")
    if mode is None:
        raise CommandError("ERR CLIENT PAUSE mode must be WRITE or ALL")
    if (duration_ms := parse_int64(arguments[0], "ERR timeout is not an integer or out of range")) < 0:
        raise CommandError("ERR timeout is negative")
    return mode, duration_ms


async def unpause(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT UNPAUSE: end the pause on all nodes."""
    session.clients.pause.end()
    replies = await session.service.peers.ask_all(ClientCommand(b"", [b"unpause"]))
    _require_all_members(session, replies, "may still be paused")
    return OK


async def reply(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT REPLY ON|OFF|SKIP: turn replies on or off, or skip the next reply."""
    match arguments[0].lower():
        case b"on":
            session.state.replies_off = False
            return OK
        case b"off":
            session.state.replies_off = True
        case b"skip" if not session.state.replies_off:
            session.state.skip_next_reply = True
        case b"skip":
            pass
        case _:
            raise CommandError(SYNTAX_ERROR)
    return NO_REPLY


async def no_evict(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT NO-EVICT ON|OFF: do nothing, because the memory budget applies to every client."""
    _parse_switch(arguments[0])
    return OK


async def no_touch(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT NO-TOUCH ON|OFF: keep this client's reads, except TOUCH, from counting as uses for LRU eviction."""
    session.state.no_touch = _parse_switch(arguments[0])
    return OK


def _parse_switch(text: bytes) -> bool:
    if text.lower() not in (b"on", b"off"):
        raise CommandError(SYNTAX_ERROR)
    return text.lower() == b"on"


COMMANDS = (
    Command("client", -2, Spec(flags="", categories="connection"), group=True),
    Command("client|getname", 2, Spec(flags="noscript loading stale"), on_session=get_name),
    Command("client|id", 2, Spec(flags="noscript loading stale"), on_session=client_id),
    Command("client|info", 2, Spec(flags="noscript loading stale", tips="nondeterministic_output"), on_session=info),
    Command("client|kill", -3, Spec(flags="admin noscript loading stale"), on_session=kill),
    Command(
        "client|list",
        -2,
        Spec(flags="admin noscript loading stale", tips="nondeterministic_output"),
        on_session=list_clients,
    ),
    Command("client|no-evict", 3, Spec(flags="admin noscript loading stale"), on_session=no_evict),
    Command("client|no-touch", 3, Spec(flags="noscript loading stale"), on_session=no_touch),
    Command("client|pause", -3, Spec(flags="noscript loading stale"), on_session=pause, permission="members"),
    Command("client|reply", 3, Spec(flags="noscript loading stale"), on_session=reply, no_multi=True),
    Command(
        "client|setinfo",
        4,
        Spec(flags="noscript loading stale", tips="request_policy:all_nodes response_policy:all_succeeded"),
        on_session=set_info,
    ),
    Command(
        "client|setname",
        3,
        Spec(flags="noscript loading stale", tips="request_policy:all_nodes response_policy:all_succeeded"),
        on_session=set_name,
    ),
    Command("client|unblock", -3, Spec(flags="admin noscript loading stale"), on_session=unblock),
    Command("client|unpause", 2, Spec(flags="noscript loading stale"), on_session=unpause, permission="members"),
)
