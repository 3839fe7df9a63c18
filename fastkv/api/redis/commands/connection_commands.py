"""Connection commands: AUTH, HELLO, PING, RESET, READONLY and others."""

from collections.abc import Sequence

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv.api.redis.acl.denial_log import Denial
from fastkv.api.redis.command_table import Command, with_session
from fastkv.api.redis.commands.arguments import parse_int64
from fastkv.api.redis.commands.cluster import other_primary
from fastkv.api.redis.errors import error_for_status
from fastkv.api.redis.replies import OK, SYNTAX_ERROR, CommandError, Reply, SimpleString, printable
from fastkv.api.redis.session import Session
from fastkv.api.redis.topology import proxied
from fastkv.service.access.authentication import RETRYABLE_FAILURES
from fastkv.service.access.principal import ANONYMOUS, UNRESTRICTED
from fastkv.service.requests.slices import SMALL_STEPS, pause
from fastkv.support.redaction import HIDDEN
from fastkv.version import REDIS_VERSION
from fastkv.wire.credentials import encode_plain

NAME_CHARACTERS = bytes(range(0x21, 0x7F))
DEFAULT_USER = b"default"
"""The user name that Redis clients send when they have only a password."""
WRONG_PASSWORD = "WRONGPASS invalid username-password pair or user is disabled."
HELLO_FIRST = (
    "NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO <proto> AUTH <user> <pass> "
    "option can be used to authenticate the client and select the RESP protocol version at the same time"
)
NO_PASSWORD = (
    "ERR AUTH <password> called without any password configured for the default user. Are you sure your configuration "
    "is correct?"
)


async def authenticate(session: Session, name: bytes, secret: bytes) -> None:
    """Authenticate the session by password. For the default user, try `secret` as a token first.

    As in Redis, a client can choose to be a stored user while `default` needs no password.
    """
    name = proxied.accept_login(session, name)      # also if the login fails, which Envoy ignores
    is_voluntary = not session.service.auth_enabled and name != DEFAULT_USER
    if is_voluntary:
        await session.confirm_state()
        is_voluntary = name.decode(errors="replace") in session.service.access.users
    if not session.service.auth_required and not is_voluntary:
        if name != DEFAULT_USER:
            raise CommandError(WRONG_PASSWORD)
        session.set_caller(UNRESTRICTED)
        return
    password = encode_plain(name, secret)
    candidates = [b"Bearer " + secret, password] if name == DEFAULT_USER else [password]
    error = CommandError(WRONG_PASSWORD)
    for credentials in candidates:
        reason = await session.authenticate(credentials.decode(errors="surrogateescape"), is_voluntary=is_voluntary)
        if not reason:
            return
        if reason in RETRYABLE_FAILURES:
            error = error_for_status(RETRYABLE_FAILURES[reason], reason.encode())
    if str(error) == WRONG_PASSWORD:
        # A name that is not a user's may be a password that was typed in the wrong place.
        is_user = name == DEFAULT_USER or name.decode(errors="replace") in session.service.access.users
        session.log_denial(Denial("auth", b"AUTH", name if is_user else HIDDEN.encode()))
    if session.info.proxy_stage and session.caller is ANONYMOUS:
        session.command.is_last = True      # Envoy logs in only when it connects
    raise error


async def authenticate_by_certificate(session: Session) -> None:
    """Retry the certificate of an anonymous session, whose user this node may have loaded since the client connected.

    Raise CommandError if the node cannot tell yet whether the user exists.
    """
    if session.caller is ANONYMOUS and session.certificate:
        reason = await session.authenticate()
        if reason in RETRYABLE_FAILURES:
            raise error_for_status(RETRYABLE_FAILURES[reason], reason.encode())


async def auth(session: Session, arguments: Sequence[bytes]) -> Reply:
    """AUTH [user] password."""
    if len(arguments) > 2:
        raise CommandError(SYNTAX_ERROR)
    if len(arguments) == 1 and not session.service.auth_required:
        raise CommandError(NO_PASSWORD)
    await authenticate(session, arguments[0] if len(arguments) == 2 else DEFAULT_USER, arguments[-1])
    return OK


async def hello(session: Session, arguments: Sequence[bytes]) -> Reply:
    """HELLO [protocol [AUTH user password] [SETNAME name]]: select the protocol and describe the server."""
    protocol = session.state.protocol
    if arguments:
        protocol = parse_int64(arguments[0], "ERR Protocol version is not an integer or out of range")
        if protocol not in (2, 3):
            raise CommandError("NOPROTO unsupported protocol version")
    login, name = await _hello_options(arguments[1:])
    if login is not None:
        await authenticate(session, *login)
    await authenticate_by_certificate(session)
    if session.caller is ANONYMOUS:
        raise CommandError(HELLO_FIRST)
    if name is not None:
        session.set_name(name)
    session.state.protocol = protocol
    return {
        b"server": b"redis",
        b"version": REDIS_VERSION.encode(),
        b"proto": protocol,
        b"id": session.id,
        b"mode": session.info.server_mode.encode(),
        b"role": b"replica" if other_primary(session) else b"master",
        b"modules": (),
    }


async def _hello_options(options: Sequence[bytes]) -> tuple[tuple[bytes, bytes] | None, bytes | None]:
    """Return the (user, password) pair and the client name. Each is None if not given."""
    login, name, at = None, None, 0
    while at < len(options):
        if at > SMALL_STEPS:
            await pause()
        match options[at].lower(), len(options) - at - 1:
            case b"auth", more if more >= 2:
                login = options[at + 1], options[at + 2]
                at += 3
            case b"setname", more if more >= 1:
                name = validate_name(options[at + 1], "Client names")
                at += 2
            case _:
                # After AUTH, this may be the rest of a password that contains a space.
                shown = HIDDEN if login else printable(options[at])
                raise CommandError(f"ERR Syntax error in HELLO option '{shown}'")
    return login, name


def validate_name(text: bytes, what: str) -> bytes:
    """Return `text`. Raise CommandError if it would break the format of CLIENT LIST."""
    if not text.translate(None, NAME_CHARACTERS):
        return text
    raise CommandError(f"ERR {what} cannot contain spaces, newlines or special characters.")


async def ping(session: Session, arguments: Sequence[bytes]) -> Reply:
    """PING [message]."""
    reply, _ = session.run_local([b"ping", *arguments])
    return [b"pong", *(arguments or [b""])] if session.subscriber.is_restricted else reply


async def echo(session: Session, arguments: Sequence[bytes]) -> Reply:
    """ECHO message."""
    return session.run_local([b"echo", *arguments])[0]


async def quit_connection(session: Session, arguments: Sequence[bytes]) -> Reply:
    """QUIT."""
    session.command.is_last = True
    return OK


async def reset(session: Session, arguments: Sequence[bytes]) -> Reply:
    """RESET: return the connection to its initial state."""
    for _ in session.subscriber.unsubscribe_all():
        await pause()
    session.reset()
    await session.authenticate()     # by the client certificate, if there is one
    return SimpleString("RESET")


async def readonly(session: Session, arguments: Sequence[bytes]) -> Reply:
    """READONLY: serve reads from this node's local state, which may miss writes of other connections."""
    if not session.info.on_cluster_port:     # cluster clients also send it to the primary, and expect no effect there
        session.state.stale = True
    return OK


async def readwrite(session: Session, arguments: Sequence[bytes]) -> Reply:
    """READWRITE: make reads linearizable, so that they see every acknowledged write."""
    session.state.stale = False
    return OK


def user_name(session: Session) -> bytes:
    """Return the session's user name, or DEFAULT_USER if it has none."""
    return session.caller.name.encode() or DEFAULT_USER


COMMANDS = (
    Command(
        "auth",
        -2,
        Spec(flags="noscript loading stale fast allow_busy"),
        on_session=auth,
        requires_auth=False,
        queueable=False,
    ),
    Command(
        "hello",
        -1,
        Spec(flags="noscript loading stale fast allow_busy"),
        on_session=hello,
        requires_auth=False,
        queueable=False,
    ),
    with_session("ping", ping)._replace(while_subscribed=True),
    with_session("echo", echo),
    Command(
        "quit",
        -1,
        Spec(flags="noscript loading stale fast allow_busy"),
        on_session=quit_connection,
        requires_auth=False,
        queueable=False,
        while_subscribed=True,
    ),
    Command(
        "reset",
        1,
        Spec(flags="noscript loading stale fast allow_busy"),
        on_session=reset,
        requires_auth=False,
        queueable=False,
        while_subscribed=True,
    ),
    Command("readonly", 1, Spec(flags="loading stale fast"), on_session=readonly),
    Command("readwrite", 1, Spec(flags="loading stale fast"), on_session=readwrite),
)
