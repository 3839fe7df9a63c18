"""SLOWLOG, LATENCY and MONITOR. Like INFO, LATENCY describes one node; the others cover all."""

from collections.abc import Sequence
from itertools import accumulate

from fastkv._core.codes import Status
from fastkv._core.redis.declarations.command_spec import CONTAINER, Spec
from fastkv.api.redis.command_table import Command, help_command
from fastkv.api.redis.commands.arguments import parse_int64, select_known
from fastkv.api.redis.diagnostics.monitor import PERMISSION
from fastkv.api.redis.errors import error_for_status
from fastkv.api.redis.replies import OK, CommandError, Reply, VerbatimString, printable
from fastkv.api.redis.session import Session
from fastkv.service.diagnostics import latency
from fastkv.service.diagnostics.reports import MAX_ROWS, values_denied

ADVICE = {
    latency.COMMAND: "SLOWLOG GET names the commands and their clients.",
    latency.STALL: "The process was busy or got no CPU time. Check SLOWLOG GET, CPU limits and swapping.",
    latency.LOG_SYNC: "The disk was slow to sync the log. Measure it with `fastkv inspect disk`.",
}
GRAPH_COLUMNS = 60


def _require_all_values(session: Session) -> None:
    if not session.caller.may_read_everything:
        raise error_for_status(Status.PERMISSION_DENIED, values_denied(session.caller))


async def get_slow(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SLOWLOG GET [count]: return the newest slow requests of all APIs and nodes."""
    _require_all_values(session)
    invalid = "ERR count should be greater than or equal to -1"
    if len(arguments) > 1:
        raise CommandError("ERR unknown subcommand or wrong number of arguments for 'get'. Try SLOWLOG HELP.")
    if (count := parse_int64(arguments[0], invalid) if arguments else 10) < -1:
        raise CommandError(invalid)
    report = await session.service.diagnostics.slow_requests(MAX_ROWS if count < 0 else min(count, MAX_ROWS), "id")
    return [
        [
            entry["id"], int(entry["time"]), entry["duration_us"], [word.encode("latin-1") for word in entry["words"]],
            entry["address"].encode(), (entry["name"] if entry["api"] == "redis" else f"({entry['api']})").encode(),
        ]
        for entry in report["entries"]
    ]  # fmt: skip


async def count_slow(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SLOWLOG LEN."""
    return int((await session.service.diagnostics.slow_requests(0, "id"))["count"])


async def reset_slow(session: Session, arguments: Sequence[bytes]) -> Reply:
    """SLOWLOG RESET: empty the slow log of all reachable nodes."""
    await session.service.diagnostics.gather("slowlog-reset", {})
    return OK


def _events(session: Session) -> dict[str, latency.Spikes]:
    return session.service.latency.events


async def latest(session: Session, arguments: Sequence[bytes]) -> Reply:
    """LATENCY LATEST: return each event's last spike, and its longest."""
    return [[name.encode(), *spikes.samples[-1], spikes.max_ms] for name, spikes in _events(session).items()]


async def history(session: Session, arguments: Sequence[bytes]) -> Reply:
    """LATENCY HISTORY event: return the time and the milliseconds of each spike."""
    return list(_events(session).get(printable(arguments[0]), latency.Spikes()).samples)


async def reset_events(session: Session, arguments: Sequence[bytes]) -> Reply:
    """LATENCY RESET [event …]."""
    events = _events(session)
    names = {name.encode() for name in events}
    chosen = await select_known(arguments, names) if arguments else names
    return sum(events.pop(name.decode(), None) is not None for name in chosen)


async def graph(session: Session, arguments: Sequence[bytes]) -> Reply:
    """LATENCY GRAPH event: draw a bar for each spike."""
    if (spikes := _events(session).get(name := printable(arguments[0]))) is None:
        raise CommandError(f"ERR No samples available for event '{name}'")
    bars = (f"{at} {ms:6} ms {'#' * (GRAPH_COLUMNS * ms // spikes.max_ms)}\n" for at, ms in spikes.samples)
    return VerbatimString(f"{name} - all time high {spikes.max_ms} ms\n{''.join(bars)}".encode())


async def doctor(session: Session, arguments: Sequence[bytes]) -> Reply:
    """LATENCY DOCTOR: explain the spikes."""
    lines = [
        f"{name}: {len(spikes.samples)} spikes, of up to {spikes.max_ms} ms. {ADVICE[name]}\n"
        for name, spikes in _events(session).items()
    ]
    return VerbatimString(("".join(lines) or "This node has recorded no latency spike.\n").encode())


async def histogram(session: Session, arguments: Sequence[bytes]) -> Reply:
    """LATENCY HISTOGRAM [command …]: count the calls that have taken up to each number of microseconds."""
    latencies = session.clients.stats.recent_latencies()
    wanted = await select_known(arguments, {name.encode() for name in latencies})
    found = {}
    for name, times in latencies.items():
        if name.encode() in wanted or not arguments:
            bounds = [round(1e6 * seconds) for seconds in (*times.bounds, times.total)]     # no call exceeds the sum
            rows = zip(bounds, times.counts, accumulate(times.counts), strict=True)
            buckets = {bound: total for bound, count, total in rows if count}
            found[name.encode()] = {b"calls": sum(times.counts), b"histogram_usec": buckets}
    return found        # type: ignore[return-value]  # the only map whose keys are numbers


async def monitor(session: Session, arguments: Sequence[bytes]) -> Reply:
    """MONITOR: stream the commands of the Redis clients of all nodes."""
    _require_all_values(session)
    await session.clients.monitor.poll()
    if session.is_open:
        session.clients.monitor.add_viewer(session.subscriber)
    return OK


SLOWLOG = (
    Command(
        "slowlog|get",
        -2,
        Spec(flags="loading stale", tips="nondeterministic_output request_policy:all_nodes"),
        on_session=get_slow,
        permission=PERMISSION,
    ),
    Command(
        "slowlog|len",
        2,
        Spec(flags="loading stale", tips="nondeterministic_output request_policy:all_nodes response_policy:agg_sum"),
        on_session=count_slow,
        permission="status",
    ),
    Command(
        "slowlog|reset",
        2,
        Spec(flags="loading stale", tips="request_policy:all_nodes response_policy:all_succeeded"),
        on_session=reset_slow,
        permission="members",
    ),
)
LATENCY = (
    Command(
        "latency|doctor",
        2,
        Spec(
            flags="noscript loading stale",
            tips="nondeterministic_output request_policy:all_nodes response_policy:special",
        ),
        on_session=doctor,
        permission="status",
    ),
    Command(
        "latency|graph",
        3,
        Spec(
            flags="noscript loading stale",
            tips="nondeterministic_output request_policy:all_nodes response_policy:special",
        ),
        on_session=graph,
        permission="status",
    ),
    Command(
        "latency|histogram",
        -2,
        Spec(
            flags="noscript loading stale",
            tips="nondeterministic_output request_policy:all_nodes response_policy:special",
        ),
        on_session=histogram,
        permission="status",
    ),
    Command(
        "latency|history",
        3,
        Spec(
            flags="noscript loading stale",
            tips="nondeterministic_output request_policy:all_nodes response_policy:special",
        ),
        on_session=history,
        permission="status",
    ),
    Command(
        "latency|latest",
        2,
        Spec(
            flags="noscript loading stale",
            tips="nondeterministic_output request_policy:all_nodes response_policy:special",
        ),
        on_session=latest,
        permission="status",
    ),
    Command(
        "latency|reset",
        -2,
        Spec(flags="noscript loading stale", tips="request_policy:all_nodes response_policy:agg_sum"),
        on_session=reset_events,
        permission="members",
    ),
)
COMMANDS = (
    Command("slowlog", -2, CONTAINER, group=True),
    *SLOWLOG,
    help_command("slowlog", SLOWLOG, "CONFIG SET slowlog-log-slower-than sets the threshold."),
    Command("latency", -2, CONTAINER, group=True),
    *LATENCY,
    help_command("latency", LATENCY, "CONFIG SET latency-monitor-threshold sets the threshold."),
    Command(
        "monitor", 1, Spec(flags="noscript loading stale"), on_session=monitor, permission=PERMISSION, no_multi=True
    ),
)
