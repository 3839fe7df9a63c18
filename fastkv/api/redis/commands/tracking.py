"""CLIENT TRACKING and its companions, for client-side caching. `messaging/invalidations.py` sends the messages."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import pairwise

from fastkv._core.redis.declarations.command_spec import Spec
from fastkv.api.memory_costs import strings_bytes
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.commands.arguments import parse_int64
from fastkv.api.redis.messaging.tracker import Tracker, TrackingMode
from fastkv.api.redis.replies import OK, SYNTAX_ERROR, CommandError, Reply, ReplySet, printable
from fastkv.api.redis.session import Session
from fastkv.service.requests.slices import SMALL_STEPS, pause

PREFIXES_SHARE = 32
"""A client's prefixes may take this fraction of a request's memory. They are sorted without a pause."""
SWITCH = (
    "ERR You can't switch {} before disabling tracking for this client, and then re-enabling it with a different mode."
)
OVERLAP = "ERR Prefix '{}' overlaps with {} prefix '{}'. Prefixes for a single client must not overlap."


def after_command(session: Session, name: bytes) -> None:
    """End the effect of CLIENT CACHING after the next command or transaction."""
    if (tracker := session.tracker) is not None and not session.queue.is_open and name.lower() != b"client":
        tracker.makes_exception = False


@contextmanager
def changing(session: Session) -> Iterator[None]:
    """Track all reads of a transaction with CLIENT TRACKING or CLIENT CACHING, which run only after those reads."""
    invalidations = session.clients.invalidations
    tracker = invalidations.tracker_of(session)
    tracker.is_changing = True
    invalidations.update(tracker)
    try:
        yield
    finally:
        tracker.is_changing = False
        invalidations.update(tracker)


async def tracking(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT TRACKING ON|OFF [REDIRECT id] [PREFIX prefix …] [BCAST] [OPTIN] [OPTOUT] [NOLOOP]."""
    flags, prefixes, redirect = await _parse_options(session, arguments[1:])
    tracker = session.clients.invalidations.tracker_of(session)
    if arguments[0].lower() == b"off":
        tracker.mode, tracker.prefixes, tracker.makes_exception = TrackingMode.OFF, (), False
        session.clients.invalidations.update(tracker)
        return OK
    if arguments[0].lower() != b"on":
        raise CommandError(SYNTAX_ERROR)
    if prefixes and b"bcast" not in flags:
        raise CommandError("ERR PREFIX option requires BCAST mode to be enabled")
    mode = _choose_mode(flags, session.tracker)
    _check_size(session, [*tracker.prefixes, *prefixes])
    _check_overlap(prefixes, tracker.prefixes)
    if session.spans_shards and tracker.mode is TrackingMode.OFF and not tracker.is_changing:
        await session.clients.invalidations.follow_shards(tracker)
    if mode is TrackingMode.BROADCAST:
        tracker.prefixes = tuple(sorted(dict.fromkeys([*tracker.prefixes, *(prefixes or [b""])])))
    tracker.mode, tracker.redirect, tracker.no_loop = mode, redirect, b"noloop" in flags
    session.clients.invalidations.update(tracker)
    return OK


async def _parse_options(session: Session, options: Sequence[bytes]) -> tuple[set[bytes], list[bytes], Session | None]:
    flags, prefixes, redirect, rest = set(), [], None, iter(options)
    for number, option in enumerate(map(bytes.lower, rest)):
        if number > SMALL_STEPS:
            await pause()
        if option in (b"bcast", b"optin", b"optout", b"noloop"):
            flags.add(option)
        elif option not in (b"prefix", b"redirect") or (value := next(rest, None)) is None:
            raise CommandError(SYNTAX_ERROR)
        elif option == b"prefix":
            prefixes.append(value)
        elif redirect is not None:
            raise CommandError("ERR A client can only redirect to a single other client")
        elif (redirect := session.clients.sessions.get(parse_int64(value))) is None:
            raise CommandError("ERR The client ID you want redirect to does not exist on this node; connect both to it")
        elif redirect.caller.name != session.caller.name:
            raise CommandError("NOPERM invalidations can be redirected only to a client of the same user")
    return flags, prefixes, redirect


def _choose_mode(flags: set[bytes], current: Tracker | None) -> TrackingMode:
    modes, opting = flags - {b"noloop"}, {b"optin", b"optout"}
    if current is not None and (current.mode is TrackingMode.BROADCAST) != (b"bcast" in modes):
        raise CommandError(SWITCH.format("BCAST mode on/off"))
    if b"bcast" in modes and modes & opting:
        raise CommandError("ERR OPTIN and OPTOUT are not compatible with BCAST")
    if modes == opting:
        raise CommandError("ERR You can't specify both OPTIN mode and OPTOUT mode")
    if current is not None and {current.mode.value, *modes} == opting:
        raise CommandError(SWITCH.format("OPTIN/OPTOUT mode"))
    return TrackingMode(min(modes, default=b""))


def _check_size(session: Session, prefixes: Sequence[bytes]) -> None:
    nbytes = strings_bytes(prefixes)
    limit_bytes = session.service.request_limits.memory_bytes // PREFIXES_SHARE
    if nbytes > limit_bytes:
        raise CommandError(
            f"ERR the prefixes of this connection would need {nbytes:,} bytes of memory, and the limit is "
            f"{limit_bytes:,} (1/{PREFIXES_SHARE} of limits.request_memory_bytes); track fewer, shorter prefixes"
        )


def _check_overlap(new: Sequence[bytes], old: Sequence[bytes]) -> None:
    """Raise CommandError if a new prefix starts another, or with another. In sorted order, such a pair is adjacent."""
    for first, second in pairwise(sorted([*old, *new])) if new else ():
        if second.startswith(first):
            if first in old and second not in new:      # BCAST without a prefix has added the empty one
                second = new[0]
            if first in old or second in old:
                prefix, other = (second, first) if first in old else (first, second)
                raise CommandError(OVERLAP.format(printable(prefix), "an existing", printable(other)))
            prefix, other = sorted((first, second), key=new.index)
            raise CommandError(OVERLAP.format(printable(prefix), "another provided", printable(other)))


async def caching(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT CACHING YES|NO: track the keys of the next command or transaction, or do not."""
    if (tracker := session.tracker) is None:
        raise CommandError(
            "ERR CLIENT CACHING can be called only when the client is in tracking mode with OPTIN or OPTOUT mode "
            "enabled"
        )
    answer = printable(arguments[0]).upper()
    if (mode := {"YES": TrackingMode.OPT_IN, "NO": TrackingMode.OPT_OUT}.get(answer)) is None:
        raise CommandError(SYNTAX_ERROR)
    if tracker.mode is not mode:
        name = mode.value.decode().upper()
        raise CommandError(f"ERR CLIENT CACHING {answer} is only valid when tracking is enabled in {name} mode.")
    tracker.makes_exception = True
    return OK


def redirect_of(session: Session) -> int:
    """Return the ID of the client that gets the invalidations: 0 for the session itself, and -1 without tracking."""
    return -1 if session.tracker is None else session.tracker.redirect.id if session.tracker.redirect else 0


async def get_redirect(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT GETREDIR."""
    return redirect_of(session)


async def describe(session: Session, arguments: Sequence[bytes]) -> Reply:
    """CLIENT TRACKINGINFO."""
    flags = [b"off"]
    if (tracker := session.tracker) is not None:
        exception = {TrackingMode.OPT_IN: b"caching-yes", TrackingMode.OPT_OUT: b"caching-no"}.get(tracker.mode, b"")
        is_broken = tracker.redirect is not None and not tracker.redirect.is_open
        flags = [b"on", tracker.mode.value, exception * tracker.makes_exception, b"noloop" * tracker.no_loop]
        flags.append(b"broken_redirect" * is_broken)
    prefixes = tracker.prefixes if tracker else ()
    return {b"flags": ReplySet(filter(None, flags)), b"redirect": redirect_of(session), b"prefixes": prefixes}


COMMANDS = (
    Command("client|caching", 3, Spec(flags="noscript loading stale"), on_session=caching),
    Command("client|tracking", -3, Spec(flags="noscript loading stale"), on_session=tracking),
    Command("client|getredir", 2, Spec(flags="noscript loading stale"), on_session=get_redirect),
    Command("client|trackinginfo", 2, Spec(flags="noscript loading stale"), on_session=describe),
)
