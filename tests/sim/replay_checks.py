"""Checks the responses to workers and watchers against the log, and the cluster's time against the true time.

The log is a total order. A command therefore took effect atomically between its call and its return if one of its
entries was applied in that interval and the reference model gives the same result for it. A read must match the model
at some moment between its call and its return.
"""

from bisect import bisect_left, bisect_right
from collections import defaultdict
from typing import TYPE_CHECKING

from fastkv._core.codes import FrameFlag, Kind, ScanFlag, Status
from fastkv._core.log.command import decode_command
from fastkv.wire.transactions import TTL_FLAG
from tests.reference.effects import PRIVATE
from tests.reference.entry import KEYLESS
from tests.reference.sessions import Result
from tests.reference.state_machine import Event, State
from tests.sim.events import MS
from tests.sim.faults import HOUR_MS
from tests.sim.oracle import Violation, time_of
from tests.sim.watchers import Watcher
from tests.sim.workers import CLIENT, Request

if TYPE_CHECKING:
    from tests.sim.world import World

RESULT_FLAGS = FrameFlag.CREATED | FrameFlag.RESULT_DROPPED
HAVE_REVISIONS = (Status.OK, Status.KEY_NOT_FOUND, Status.PRECONDITION_FAILED)
ROUNDED_MS = 2
"""The cluster's time is in whole milliseconds, and a leader's first time is later than all earlier ones."""


def check_replay(world: World) -> State:
    """Replay the log on the reference model, check every response against it, and return the final state."""
    requests = [one for worker in world.workers for one in worker.done]
    reads = Reads(world, [one for one in requests if one.number is None])
    results: dict[tuple[int, int], list[tuple[int, Result]]] = defaultdict(list)
    model = State()
    reads.advance(model, 0)
    for index, (_, entry) in enumerate(world.oracle.applied, 1):
        if time_of(entry) and not has_deadlines(model):
            world.oracle.without_deadlines.add(index)
        result = Result(*_split(model.apply_one(entry.kind, bytes(entry.body))))
        if Kind.ENTRY_PUT <= entry.kind < Kind.ENTRY_CONFIG or entry.kind in KEYLESS:
            session = decode_command(entry.kind, entry.body).session
            if session is not None and session[0] >= CLIENT:
                results[session].append((index, result))
        reads.advance(model, index)
    reads.finish()
    for one in requests:
        if one.number is not None:
            check_command(world, one, results[one.number])
    for watcher in world.watchers:
        check_watcher(watcher, model)
    return model


def has_deadlines(model: State) -> bool:
    """Return whether a lease, or a key or a field with a TTL exists."""
    if any(key.startswith(PRIVATE + b"x") for key in model.private):
        return True
    return bool(model.leases) or any(record.lease >= TTL_FLAG for _, _, record in model.all_records())


def _split(encoded: bytes) -> tuple[int, int, int, bytes]:
    status, flags = int.from_bytes(encoded[:2], "little"), encoded[2]
    return status, flags, int.from_bytes(encoded[8:16], "little"), encoded[16:]


def check_command(world: World, request: Request, results: list[tuple[int, Result]]) -> None:
    """Check that an entry of this command was applied between call and return, with the result that the client got."""
    applied_at = world.oracle.applied_at
    first, last = bisect_left(applied_at, request.called) + 1, bisect_right(applied_at, request.returned)
    said = (request.status, request.flags & RESULT_FLAGS, request.revision, request.payload)
    if request.status not in HAVE_REVISIONS:
        said = (request.status, 0, 0, b"")        # the payload is an error message
    made = []
    for index, (status, flags, revision, answer) in results:
        if first <= index <= last:
            made.append((status, flags, revision, answer) if status in HAVE_REVISIONS else (status, 0, 0, b""))
    if said not in made:
        raise Violation(f"{request} was answered {said}, and its entries make {made} (all: {results})")


def check_watcher(watcher: Watcher, model: State) -> None:
    """Check that the watcher received exactly the changes that match its filter."""
    for span in watcher.spans:
        wanted = [
            (event.cause, event.revision, event.key, b"" if event.record is None else event.record.visible().value)
            for event in model.events
            if span.begin < event.revision <= span.end and _concerns(watcher, event)
        ]
        if span.changes != wanted:
            missing = [change for change in wanted if change not in span.changes]
            wrong = [change for change in span.changes if change not in wanted]
            raise Violation(
                f"a watch of {watcher.watch_filter} from {span.begin} to {span.end} received "
                f"{len(span.changes)} changes and not {len(wanted)}: "
                f"{len(missing)} are missing {missing[:3]}, {len(wrong)} are wrong {wrong[:3]}"
            )


def _concerns(watcher: Watcher, event: Event) -> bool:
    start, end, _, causes = watcher.watch_filter[:4]
    there = event.key == start if end is None else event.key >= start and (not end or event.key < end)
    return event.db == watcher.db and there and bool(causes >> event.cause & 1)


class Reads:
    """The reads that the replay has not reached or not yet explained."""

    def __init__(self, world: World, reads: list[Request]) -> None:
        applied_at = world.oracle.applied_at
        spans = [(bisect_left(applied_at, one.called), bisect_right(applied_at, one.returned), one) for one in reads]
        self._later = sorted(spans, key=lambda span: span[0], reverse=True)
        self._open: list[tuple[int, Request]] = []

    def advance(self, model: State, index: int) -> None:
        """Check the open reads against the state after entry `index`."""
        while self._later and self._later[-1][0] <= index:
            self._open.append(self._later.pop()[1:])
        left = [(last, one) for last, one in self._open if not explains(model, one)]
        for last, one in left:
            if last <= index:
                raise Violation(f"{one} is no state between its call and its answer; the last one is {index}")
        self._open = left

    def finish(self) -> None:
        """Raise Violation if a read is still unexplained at the end of the replay."""
        if self._open or self._later:
            raise Violation(f"{self._open or self._later} are of states that there never were")


def explains(model: State, request: Request) -> bool:
    """Return whether the model's current state gives this GET's response."""
    flags, key_len = request.body[1], int.from_bytes(request.body[2:4], "little")
    key = request.body[4 : 4 + key_len]
    record = model.get(key, request.db)
    if flags & ScanFlag.AS_OF:
        revision = int.from_bytes(request.body[4 + key_len :], "little")
        if request.status == Status.COMPACTED:
            return revision < request.revision <= model.revision
        if request.status == Status.FUTURE_REVISION:
            return revision > request.revision == model.revision
        if revision > model.revision:
            return False
        changes = [one for one in model.events if one.key == key and one.db == request.db and one.revision <= revision]
        last = changes[-1].record if changes else None
        record = None if last is None else last.in_unix_time(model.offset_ms).encode()
    return (request.status, request.payload) == ((Status.KEY_NOT_FOUND, b"") if record is None else (Status.OK, record))


# -- the cluster's time ------------------------------------------------------------------------------------------------


def check_time(world: World) -> None:
    """Check that no deadline expires early by the true time, and that a new leader restarts none.

    A deadline is the time of one entry plus a TTL, and it expires with another entry. So while deadlines are pending,
    the cluster's time may not pass faster than the fastest clock between any two entries, even if all nodes were down
    in between. If no message is lost, it may not pass slower than the slowest clock either, except for what each change
    of leaders and each restart of all nodes costs. Run this after `check_replay`.
    """
    plan, oracle = world.plan, world.oracle
    slowest, fastest = plan.clock_rates
    slowest *= slowest / fastest        # the rate at which followers count
    late_ms = plan.late_us / MS
    # A wrong wall clock plus a node that was down while the lag grew are two wrong guesses: only the hour is excluded.
    wall_error_ms = HOUR_MS / 2 if plan.has_wrong_wall_clocks else 0
    least_ahead, most_behind, walls = None, None, 0
    terms = sorted({term for term, _ in oracle.applied})
    times = [
        (terms.index(term) + 1, oracle.proposed_at[index, term], index, time_of(entry))
        for index, (term, entry) in enumerate(oracle.applied, 1)
        if time_of(entry)
    ]
    for changes, true_us, index, time_ms in sorted(times):      # keep-alives overtake a long request in the log
        true_ms = true_us / MS
        while walls < len(oracle.wall_clock_inits) and oracle.wall_clock_inits[walls] <= true_us:
            walls, most_behind = walls + 1, None
            least_ahead = None if least_ahead is None else least_ahead + wall_error_ms
        if index in oracle.without_deadlines:
            least_ahead = most_behind = None        # the leader may have caught up with the wall clocks
        ahead, behind = time_ms - fastest * true_ms, slowest * true_ms - time_ms - changes * late_ms
        if least_ahead is not None and ahead > least_ahead + ROUNDED_MS + changes:
            raise Violation(f"entry {index} says {time_ms} at {true_ms} ms: {ahead - least_ahead} ms early")
        if plan.keeps_time and most_behind is not None and behind > most_behind + late_ms:
            raise Violation(f"entry {index} says {time_ms} at {true_ms} ms: {behind - most_behind} ms late")
        least_ahead = ahead if least_ahead is None else min(least_ahead, ahead)
        most_behind = behind if most_behind is None else min(most_behind, behind)
