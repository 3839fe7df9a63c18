"""Repeats a step of a shard command until the clusters are ready for it."""

import time
from collections.abc import Awaitable, Callable

from fastkv.cli.polling import async_polls
from fastkv.errors import ChangeRefused, NotDone, OutcomeUnknown

Report = Callable[[str], None]
"""Prints progress and warnings."""


class NotYet(NotDone):
    """A step waits for the clusters, and has changed nothing."""


class Unconfirmed(OutcomeUnknown):
    """A step has made its change, and waits for the result."""


async def until_done[T](step: Callable[[], Awaitable[T]], wait_s: float, report: Report) -> T:
    """Repeat a step through failovers, and report the reason every few seconds.

    After `wait_s`, raise OutcomeUnknown if the step may yet take effect, and ChangeRefused otherwise.
    """
    report_at, may_take_effect = time.monotonic() + 2, False
    async for _ in async_polls(wait_s):
        try:
            return await step()
        except (NotDone, OutcomeUnknown) as error:
            may_take_effect |= isinstance(error, OutcomeUnknown)
            reason = str(error)
        if time.monotonic() >= report_at:
            report(f"waiting: {reason}")
            report_at = time.monotonic() + 5
    text = f"timed out after {wait_s:g} s: {reason}; see `fastkv shard status`, and repeat the command"
    raise (OutcomeUnknown if may_take_effect else ChangeRefused)(text)
