"""Runs --follow, which gives way to a cutover, and shares its result."""

import time
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress

from fastkv.errors import FastKVError, OutcomeUnknown
from fastkv.import_export.follow.errors import FollowError, Replaced
from fastkv.import_export.follow.importer import Importer
from fastkv.import_export.follow.progress import Progress
from fastkv.import_export.follow.target import Target

POLL_S = 0.25
SILENCE_S = 300
"""A running cutover stores a batch at least for each PING of Redis, by default every 10 seconds."""


def follow_until_finished(importer: Importer, target: Target, progress: Progress) -> None:
    """Follow until another process has ended following. Raises Replaced if that process is an importer too."""
    checked_s = time.monotonic()

    def is_replaced() -> bool:      # a batch would find out too, but Redis may send none after the cutover
        nonlocal checked_s
        if time.monotonic() < checked_s + POLL_S:
            return False
        checked_s = time.monotonic()
        return target.is_replaced()

    while target.state.phase != "finished":
        with suppress(Replaced), closing(importer):
            importer.run_until(is_replaced)
        _await_result(target, progress)


@contextmanager
def returning_on_failure(target: Target, progress: Progress) -> Iterator[None]:
    """Let a waiting importer resume if the block fails, unless Redis has to stay paused."""
    try:
        yield
    except (OutcomeUnknown, Replaced):
        raise
    except BaseException:
        target.waits_for_cluster = False
        try:
            target.resign()
        except FastKVError as error:
            progress.warn(f"a waiting --follow cannot resume ({error}): restart it")
        raise


def _await_result(target: Target, progress: Progress) -> None:
    """Return once following has finished, or this process has taken over again."""
    batch, changed_s = b"", 0.0
    while target.load_state():
        if target.state.phase == "finished":
            return
        if target.owner == "ending":
            progress.phase, progress.offset = "cutover", target.state.offset
            progress.note("--cutover or --detach has taken over; waiting for its result")
            if target.batch != batch:
                batch, changed_s = target.batch, time.monotonic()
            if time.monotonic() > changed_s + SILENCE_S:
                raise FollowError("timed out waiting for the cutover. If it was killed, run --cutover again")
            time.sleep(POLL_S)
        elif target.owner != "resigned":
            break
        elif target.state.phase != "following":
            raise FollowError("the cutover failed, and left an incomplete copy: see its error")
        elif target.take_over():
            progress.warn("the cutover failed; following again")
            return
    raise target.replaced_error()
