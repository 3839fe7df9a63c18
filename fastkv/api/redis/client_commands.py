"""CLIENT: what the node's Redis clients say of themselves, and who they are.

A user sees other users' connections only with the right `status`, and ends them only with `members`.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from typing import Any

from fastkv.api.redis.command_table import Command
from fastkv.api.redis.connection_commands import as_name, named
from fastkv.api.redis.counters import whole
from fastkv.api.redis.replies import OK, SILENCE, SYNTAX, Answer, Refused, quoted
from fastkv.api.redis.session import Session

TYPES = (b"normal", b"master", b"replica", b"slave", b"pubsub")


def address_of(name: Any) -> str:
    """An end of a connection as Redis writes it."""
    if not name or isinstance(name, (str, bytes)):
        return "?:0"
    host, port = name[:2]
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"


def _described(session: Session) -> str:
    """A line of CLIENT LIST, with what is known here of Redis' fields."""
    connection = session.connection
    fields = {
        "id": session.id,
        "addr": address_of(connection.get_extra_info("peername")),
        "laddr": address_of(connection.get_extra_info("sockname")),
        "name": session.name.decode(),
        "age": int(time.monotonic() - session.since),
        "flags": "P" if session.listens_to else "N",
        "db": 0,
        "sub": len(session.channels),
        "psub": len(session.patterns),
        "omem": connection.unread,
        "user": named(session).decode(),
        "resp": session.protocol,
        "lib-name": session.library.decode(),
        "lib-ver": session.library_version.decode(),
    }
    return " ".join(f"{name}={value}" for name, value in fields.items())


def _visible(session: Session, right: str) -> Iterator[Session]:
    """The connections that this one may see, or change."""
    everybody = session.caller.may(right)
    return (each for each in session.clients.sessions.values() if everybody or each.caller is session.caller)


async def client_id(session: Session, arguments: Sequence[bytes]) -> Answer:
    """CLIENT ID."""
    return session.id


async def get_name(session: Session, arguments: Sequence[bytes]) -> Answer:
    """CLIENT GETNAME."""
    return session.name or None


async def set_name(session: Session, arguments: Sequence[bytes]) -> Answer:
    """CLIENT SETNAME name."""
    session.name = as_name(arguments[0], "Client names")
    return OK


async def set_info(session: Session, arguments: Sequence[bytes]) -> Answer:
    """CLIENT SETINFO LIB-NAME|LIB-VER value: not in Redis 7.0, but many clients say it."""
    what, value = arguments
    if what.lower() == b"lib-name":
        session.library = as_name(value, "lib-name")
    elif what.lower() == b"lib-ver":
        session.library_version = as_name(value, "lib-ver")
    else:
        raise Refused(f"ERR Unrecognized option '{quoted(what)}'")
    return OK


async def info(session: Session, arguments: Sequence[bytes]) -> Answer:
    """CLIENT INFO."""
    return f"{_described(session)}\n".encode()


async def list_clients(session: Session, arguments: Sequence[bytes]) -> Answer:
    """CLIENT LIST [TYPE type] [ID id …]."""
    shown = _visible(session, "status")
    match [arguments[0].lower() if arguments else b"", *arguments[1:]]:
        case [b""]:
            pass
        case [b"type", kind]:
            is_meant = _of_type(kind)
            shown = (each for each in shown if is_meant(each))
        case [b"id", *ids] if ids:
            wanted = {whole(each, "ERR Invalid client ID") for each in ids}
            shown = (each for each in shown if each.id in wanted)
        case _:
            raise Refused(SYNTAX)
    return "".join(f"{_described(each)}\n" for each in shown).encode()


def _of_type(kind: bytes) -> Callable[[Session], bool]:
    if kind.lower() not in TYPES:
        raise Refused(f"ERR Unknown client type '{quoted(kind)}'")
    if kind.lower() in (b"normal", b"pubsub"):
        return lambda session: (session.listens_to > 0) == (kind.lower() == b"pubsub")
    return lambda session: False


async def kill(session: Session, arguments: Sequence[bytes]) -> Answer:
    """CLIENT KILL host:port, or with options, of which all have to hold: how many connections it ended."""
    if len(arguments) == 1:
        meant, skip_me = [_at("peername", arguments[0])], False
    else:
        meant, skip_me = _meant_by(arguments)
    ended = 0
    for each in list(_visible(session, "members")):
        if all(is_meant(each) for is_meant in meant) and not (skip_me and each is session):
            ended += 1
            if each is session:
                session.leaving = True      # once this is answered
            else:
                each.connection.close()
    if len(arguments) > 1:
        return ended
    if not ended:
        raise Refused("ERR No such client")
    return OK


def _meant_by(options: Sequence[bytes]) -> tuple[list[Callable[[Session], bool]], bool]:
    """The conditions of CLIENT KILL, and whether it spares whoever asks."""
    if len(options) % 2:
        raise Refused(SYNTAX)
    meant: list[Callable[[Session], bool]] = []
    skip_me = True
    for name, value in zip(options[::2], options[1::2], strict=True):
        match name.lower(), value.lower():
            case b"id", _:
                meant.append(_with_id(whole(value, "ERR client-id should be greater than 0")))
            case b"type", _:
                meant.append(_of_type(value))
            case b"user", _:
                meant.append(_of_user(value))
            case b"addr", _:
                meant.append(_at("peername", value))
            case b"laddr", _:
                meant.append(_at("sockname", value))
            case b"skipme", b"yes" | b"no":
                skip_me = value.lower() == b"yes"
            case _:
                raise Refused(SYNTAX)
    return meant, skip_me


def _with_id(client: int) -> Callable[[Session], bool]:
    if client <= 0:
        raise Refused("ERR client-id should be greater than 0")
    return lambda session: session.id == client


def _of_user(name: bytes) -> Callable[[Session], bool]:
    return lambda session: named(session) == name


def _at(end: str, address: bytes) -> Callable[[Session], bool]:
    return lambda session: address_of(session.connection.get_extra_info(end)).encode() == address


async def reply(session: Session, arguments: Sequence[bytes]) -> Answer:
    """CLIENT REPLY ON|OFF|SKIP: whether commands are answered, or only the next one is not."""
    match arguments[0].lower():
        case b"on":
            session.silent = False
            return OK
        case b"off":
            session.silent = True
        case b"skip" if not session.silent:
            session.skipping = True
        case b"skip":
            pass
        case _:
            raise Refused(SYNTAX)
    return SILENCE


async def no_evict(session: Session, arguments: Sequence[bytes]) -> Answer:
    """CLIENT NO-EVICT ON|OFF: no connection is ever ended to make room for others."""
    if arguments[0].lower() not in (b"on", b"off"):
        raise Refused(SYNTAX)
    return OK


COMMANDS = (
    Command("client", -2, group=True),
    Command("client|getname", 2, on_session=get_name),
    Command("client|id", 2, on_session=client_id),
    Command("client|info", 2, on_session=info),
    Command("client|kill", -3, on_session=kill),
    Command("client|list", -2, on_session=list_clients),
    Command("client|no-evict", 3, on_session=no_evict),
    Command("client|reply", 3, on_session=reply, alone=True),
    Command("client|setinfo", 4, on_session=set_info),
    Command("client|setname", 3, on_session=set_name),
)
