"""The commands with which a client says who it is, and how it wants to be spoken to."""

from __future__ import annotations

from base64 import b64encode
from collections.abc import Sequence

from fastkv.api.redis.command_table import Command
from fastkv.api.redis.counters import whole
from fastkv.api.redis.limits import MAX_NAME_BYTES
from fastkv.api.redis.replies import OK, SYNTAX, Answer, Refused, Status, quoted
from fastkv.api.redis.session import Session
from fastkv.redaction import HIDDEN
from fastkv.service.principal import STRANGER

REDIS_VERSION = "7.0.15"
"""The Redis whose commands, answers and errors these are. Clients decide by it what they may ask for."""
ANYBODY = b"default"
"""Whom Redis' clients name where they are given a password alone."""
WRONG_PASSWORD = "WRONGPASS invalid username-password pair or user is disabled."
HELLO_FIRST = (
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> "
    "option can be used to authenticate the client and select the RESP protocol version at the same time"
)
NO_PASSWORD = (
    "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration "
    "is correct?"
)


async def sign_in(session: Session, name: bytes, secret: bytes) -> None:
    """Speak for a user from now on: by their password, or by a token where that is all there is."""
    if not session.service.asks_who:
        if name != ANYBODY:
            raise Refused(WRONG_PASSWORD)
        return
    password = b"Basic " + b64encode(name + b":" + secret)
    ways = [b"Bearer " + secret, password] if name == ANYBODY else [password]
    for credentials in ways:
        why = await session.sign_in(credentials.decode(errors="surrogateescape"))
        if not why:
            return
    raise Refused(WRONG_PASSWORD)


async def auth(session: Session, arguments: Sequence[bytes]) -> Answer:
    """AUTH [user] password."""
    if len(arguments) > 2:
        raise Refused(SYNTAX)
    if len(arguments) == 1 and not session.service.asks_who:
        raise Refused(NO_PASSWORD)
    await sign_in(session, arguments[0] if len(arguments) == 2 else ANYBODY, arguments[-1])
    return OK


async def hello(session: Session, arguments: Sequence[bytes]) -> Answer:
    """HELLO [protocol [AUTH user password] [SETNAME name]]: says what this is, and goes on in that protocol."""
    protocol = session.protocol
    if arguments:
        protocol = whole(arguments[0], "ERR Protocol version is not an integer or out of range")
        if protocol not in (2, 3):
            raise Refused("NOPROTO unsupported protocol version")
    signs_in, name = _hello_options(arguments[1:])
    if signs_in is not None:
        await sign_in(session, *signs_in)
    if session.caller is STRANGER:
        raise Refused(HELLO_FIRST)
    if name is not None:
        session.name = name
    session.protocol = protocol
    return {
        b"server": b"redis",
        b"version": REDIS_VERSION.encode(),
        b"proto": protocol,
        b"id": session.id,
        b"mode": b"standalone",
        b"role": b"master",
        b"modules": (),
    }


def _hello_options(options: Sequence[bytes]) -> tuple[tuple[bytes, bytes] | None, bytes | None]:
    """The user and the password, and the name; None for what is not given."""
    signs_in, name, at = None, None, 0
    while at < len(options):
        match options[at].lower(), len(options) - at - 1:
            case b"auth", more if more >= 2:
                signs_in = options[at + 1], options[at + 2]
                at += 3
            case b"setname", more if more >= 1:
                name = as_name(options[at + 1], "Client names")
                at += 2
            case _:
                # After AUTH, this may be the rest of a password that contains a space.
                shown = HIDDEN if signs_in else quoted(options[at])
                raise Refused(f"ERR Syntax error in HELLO option '{shown}'")
    return signs_in, name


def as_name(text: bytes, what: str) -> bytes:
    """What a client calls itself. Refused if it would break the lines of CLIENT LIST."""
    if len(text) > MAX_NAME_BYTES:
        raise Refused(f"ERR {what} cannot be longer than {MAX_NAME_BYTES} bytes.")
    if all(0x21 <= byte <= 0x7E for byte in text):
        return text
    raise Refused(f"ERR {what} cannot contain spaces, newlines or special characters.")


async def ping(session: Session, arguments: Sequence[bytes]) -> Answer:
    """PING [message]."""
    if len(arguments) > 1:
        raise Refused("ERR wrong number of arguments for 'ping' command")
    if session.only_listens:
        return [b"pong", *(arguments or [b""])]
    return arguments[0] if arguments else Status("PONG")


async def echo(session: Session, arguments: Sequence[bytes]) -> Answer:
    """ECHO message."""
    return arguments[0]


async def leave(session: Session, arguments: Sequence[bytes]) -> Answer:
    """QUIT."""
    session.leaving = True
    return OK


async def reset(session: Session, arguments: Sequence[bytes]) -> Answer:
    """RESET: as if the client had just connected."""
    session.begin()
    await session.sign_in()     # as whom the certificate names, if it does
    return Status("RESET")


async def select(session: Session, arguments: Sequence[bytes]) -> Answer:
    """SELECT 0: there is one database."""
    if whole(arguments[0]) != 0:
        raise Refused("ERR DB index is out of range")
    return OK


async def read_stale(session: Session, arguments: Sequence[bytes]) -> Answer:
    """READONLY: this node answers reads from what it has, which may miss what other connections have written."""
    session.stale = True
    return OK


async def read_strictly(session: Session, arguments: Sequence[bytes]) -> Answer:
    """READWRITE: reads see every write that was acknowledged before."""
    session.stale = False
    return OK


def named(session: Session) -> bytes:
    """Who speaks there; ANYBODY where nobody has to say it."""
    return session.caller.name.encode() or ANYBODY


async def whoami(session: Session, arguments: Sequence[bytes]) -> Answer:
    """ACL WHOAMI."""
    return named(session)


COMMANDS = (
    Command("auth", -2, on_session=auth, known_only=False, in_multi=False),
    Command("hello", -1, on_session=hello, known_only=False, in_multi=False),
    Command("ping", -1, on_session=ping, while_listening=True),
    Command("echo", 2, on_session=echo),
    Command("quit", -1, on_session=leave, known_only=False, in_multi=False, while_listening=True),
    Command("reset", 1, on_session=reset, known_only=False, in_multi=False, while_listening=True),
    Command("select", 2, on_session=select),
    Command("readonly", 1, on_session=read_stale),
    Command("readwrite", 1, on_session=read_strictly),
    Command("acl", -2, group=True),
    Command("acl|whoami", 2, on_session=whoami),
)
