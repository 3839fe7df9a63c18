"""The errors that a Redis client gets where the cluster refuses, chosen so that it repeats only what was not done.

Clients resend commands by themselves in three cases (docs/redis.md has each client's rules):

* The connection breaks. So *outcome unknown* is an error on an open connection: UNCERTAIN.
* The error has a code that they retry. redis-py and go-redis retry LOADING, which therefore means *not done*. But they
  resend the whole pipeline, in which other commands may have been executed. So the connection replaces LOADING with
  NOTDONE, which no client retries, unless the command came alone. TRYAGAIN would not do: go-redis retries it.
* No reply arrives for five seconds, which is also the default of `limits.request_timeout_ms`. So commands that wait for
  the cluster get a reply after four fifths of that limit at the latest.
"""

from __future__ import annotations

from fastkv._core.codes import Status
from fastkv._core.frontend.rate_limit import RATE_LIMITED_MESSAGE
from fastkv._core.frontend.replies import status_message
from fastkv.api.redis.replies import NOT_AN_INTEGER, CommandError

TIMEOUT_TICKS = 5
"""`limits.request_timeout_ms`, in the ticks that connections count."""
COMMAND_TIMEOUT_TICKS = 4
"""How many of them a command may take."""

CODES: dict[int, str] = {
    Status.OUTCOME_UNKNOWN: "UNCERTAIN",
    Status.PERMISSION_DENIED: "NOPERM",
    Status.NO_SPACE: "MISCONF",
    Status.NO_LEADER: "LOADING",
    Status.OVERLOADED: "LOADING",
    Status.SHUTTING_DOWN: "LOADING",
    Status.TIMEOUT: "LOADING",
    Status.CORRUPT_STATE: "LOADING",
}

CLUSTER_ERROR_CODES = ("UNCERTAIN", "LOADING", "MISCONF")
"""What does not depend on who asks for what."""


REDIS_MESSAGES: dict[int, str] = {Status.NOT_A_NUMBER: NOT_AN_INTEGER}
"""Where Redis knows the same error: its words."""


def error_for_status(status: int, payload: bytes = b"") -> CommandError:
    """The error for a status of the cluster's."""
    text = (payload or status_message(status)).decode(errors="replace")
    return CommandError(REDIS_MESSAGES.get(status, f"{CODES.get(status, 'ERR')} {text}"), Status(status).name)


def over_limit(status: int) -> CommandError:
    """Return the error for a command that exceeds a rate limit (OVERLOADED) or the size limit (FRAME_TOO_LARGE)."""
    if status == Status.OVERLOADED:
        return error_for_status(status, RATE_LIMITED_MESSAGE)
    return CommandError("ERR the request exceeds limits.client_frame_bytes or 1048576 arguments", Status(status).name)


def without_retry(error: CommandError) -> CommandError:
    """Return the error with a code that no client retries: for a command that makes no sense by itself."""
    text = str(error)
    return CommandError(text.replace("LOADING", "NOTDONE", 1), error.code) if text.startswith("LOADING ") else error
