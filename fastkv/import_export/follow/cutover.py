"""Ends following, so that clients can move to fastkv.

Writers must not wait while millions of deadlines are released. So the distant ones are released first, in rounds, while
Redis still serves. Each round has fewer keys, ends sooner, and can therefore release earlier deadlines. The pause
covers only the last changes, and the keys that are about to expire.
"""

import time
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator
from contextlib import suppress

from fastkv.errors import OutcomeUnknown
from fastkv.import_export.collections.elements import Elements
from fastkv.import_export.follow.deadlines import release
from fastkv.import_export.follow.errors import Disconnected, FollowError, KeysLost, NeedsSnapshot, Replaced
from fastkv.import_export.follow.fence import Fence
from fastkv.import_export.follow.importer import Importer
from fastkv.import_export.follow.primary import Position, Primary
from fastkv.import_export.follow.progress import Progress
from fastkv.import_export.follow.target import Target, Write
from fastkv.import_export.follow.translator import key_with_deadline
from fastkv.import_export.records import name_key

MARGIN_S = 30
SLOWEST_KEYS_PER_S = 2000
"""A round releases only deadlines that are later than MARGIN_S after its end, if it runs at this rate."""
MAX_ROUNDS = 50
NAMED_KEYS = 10
CAUGHT_UP_S = 0.5
"""Writers are paused only after the importer has reached the end of the stream within this time."""

Page = tuple[int, list[bytes]]


class Cutover:
    """Pauses the writers of Redis for good, and completes the copy."""

    def __init__(self, primary: Primary, fence: Fence, target: Target, importer: Importer, progress: Progress) -> None:
        self._primary = primary
        self._fence = fence
        self._target = target
        self._importer = importer
        self._progress = progress
        self._held = _Keys()
        """The keys that may have a held deadline, apart from those that the current round has yet to visit."""

    def run(self, timeout_s: float) -> float:
        """Return the seconds since the pause began. `timeout_s` limits the wait for the last changes."""
        self._importer.run_until(self._has_caught_up_once())
        self._progress.phase, self._importer.on_applied = "cutover", self._track
        try:
            self._fence.survey()        # again, because catching up may have taken hours
            self._target.apply([], self._target.state._replace(sentinels=self._fence.sentinels))
            self._release_distant_deadlines()
            return self._finish(timeout_s)
        except (NeedsSnapshot, Disconnected) as cause:
            raise FollowError(f"the cutover failed: {cause}. Keep the clients on Redis, and run it again") from None

    def confirm(self, timeout_s: float) -> None:
        """Check that a finished cutover still holds: Redis has not changed since, and its writers are paused."""
        changed = "Redis has changed since following ended. To copy it again, first delete all keys in fastkv"
        if self._importer.has_missed_changes(timeout_s):
            raise FollowError(changed)
        self._fence.survey(self._target.state.sentinels)
        self._show_way_back()
        self._fence.close()
        if self._importer.has_missed_changes(timeout_s):
            self._fence.open()
            raise FollowError(changed)

    def _has_caught_up_once(self) -> Callable[[], bool]:
        """Return a test of whether the importer has reached the position that Redis had at the first call."""
        goal: Position | None = None

        def test() -> bool:
            nonlocal goal
            if goal is None or goal.replication_id != self._importer.replication_id:
                with suppress(Disconnected):        # the link reports it, and reconnects
                    goal = self._primary.position()
            return goal is not None and self._importer.has_applied(goal)

        return test

    def _release_distant_deadlines(self) -> None:
        pages: Iterable[Page] = self._target.scan_expiring()
        count = self._target.count_keys()
        for _ in range(MAX_ROUNDS):
            after_ms = self._target.now_ms() + round(1000 * (MARGIN_S + count / SLOWEST_KEYS_PER_S))
            for db, keys in pages:
                self._held.add(db, release(self._target, db, keys, after_ms))
                self._importer.apply_next(wait_s=0)
            began_s = time.monotonic()
            self._catch_up((after_ms - self._target.now_ms()) / 1000)
            if time.monotonic() - began_s < CAUGHT_UP_S and not 0 < self._held.count <= count // 2:
                return
            pages, count, self._held = self._held.pages(), self._held.count, _Keys()
        raise FollowError("the cutover failed: Redis changes faster than fastkv catches up. Run it under less load")

    def _finish(self, timeout_s: float) -> float:
        self._target.waits_for_cluster = False
        self._show_way_back()
        paused_s = time.monotonic()
        try:
            self._fence.close()
            slots = self._primary.slots()
            self._catch_up(timeout_s)
            if _find_stale(self._target):
                raise Disconnected("a JSON document could not be copied")
            for db, keys in self._held.pages():
                release(self._target, db, keys, 0)
        except BaseException as error:
            self._abandon_pause(error)
            raise
        try:
            self._target.apply([], self._target.state._replace(phase="finished", slots=slots))
        except OutcomeUnknown as error:     # if it has finished, further writes to Redis would be lost
            raise OutcomeUnknown(f"{error}. Redis' writers are still paused: run --cutover again") from None
        except FollowError as error:
            self._abandon_pause(error)
            raise
        return time.monotonic() - paused_s

    def _catch_up(self, timeout_s: float) -> None:
        goal, deadline_s = self._primary.position(), time.monotonic() + timeout_s
        self._apply_until(lambda: self._importer.has_applied(goal), deadline_s)
        self._apply_until(self._importer.has_copied_documents(), deadline_s)

    def _apply_until(self, is_done: Callable[[], bool], deadline_s: float) -> None:
        while not is_done():
            if time.monotonic() > deadline_s:
                raise Disconnected("timed out waiting for the last changes")
            self._importer.apply_next()

    def _track(self, writes: list[Write]) -> None:
        for db, key in filter(None, map(key_with_deadline, writes)):
            self._held.add(db, [key])

    def _show_way_back(self) -> None:
        steps = self._fence.describe_opening()
        self._progress.note(f"pausing Redis' writers. To return to Redis before any client has moved, run:\n{steps}")

    def _abandon_pause(self, error: BaseException) -> None:
        """Let Redis accept writes again, unless a second cutover has taken over, which relies on the same pause."""
        if isinstance(error, Replaced) and self._target.load_state() and self._target.owner == "ending":
            return
        self._fence.open()


def _find_stale(target: Target) -> list[tuple[int, bytes]]:
    """Return the documents that Redis has changed, and that are not copied yet."""
    cursor, found = target.scan_stale(b"0")
    while cursor != b"0":
        cursor, more = target.scan_stale(cursor)
        found += more
    return found


def require_complete(target: Target, *, partial: bool) -> str:
    """Raise FollowError if the copy cannot be detached. Return a warning about the stale documents, if `partial`."""
    if target.state.phase == "incomplete":
        raise FollowError("cannot detach, because fastkv has no complete copy: run --follow, which loads a snapshot")
    if target.state.phase == "finished" or not (stale := _find_stale(target)):
        return ""
    names = ", ".join(name_key(key, db) for db, key in stale[:NAMED_KEYS])
    warning = f"JSON documents ({len(stale):,}, such as {names}) lack their last changes in Redis"
    if not partial:
        raise FollowError(f"cannot detach: {warning}. Run --follow, or if Redis is lost, pass --allow-partial")
    return warning


def detach(target: Target, warn: Callable[[str], None], *, partial: bool) -> None:
    """End following without Redis."""
    if warning := require_complete(target, partial=partial):
        warn(warning)
    try:
        target.apply([])
    except KeysLost as error:
        if not partial:
            raise FollowError(f"cannot detach: {error.cause}. To keep the others, pass --allow-partial") from None
        warn(error.cause)
    with target.ignoring_lost_keys():
        for db, keys in target.scan_expiring():
            release(target, db, keys, 0)
        target.apply([], target.state._replace(phase="finished"))


class _Keys:
    """Keys by database, in temporary files."""

    def __init__(self) -> None:
        self.count = 0
        self._keys: defaultdict[int, Elements] = defaultdict(Elements)

    def add(self, db: int, keys: list[bytes]) -> None:
        self._keys[db].extend((key,) for key in keys)
        self.count += len(keys)

    def pages(self) -> Iterator[Page]:
        for db, keys in self._keys.items():
            for rows in keys.chunks():
                yield db, list({key for (key,) in rows})
