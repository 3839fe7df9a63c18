"""Maps cluster statuses to Redis errors, chosen so that clients retry only commands that were not done.

Clients resend commands automatically in three cases (docs/redis.md lists the rules of each client):

* The connection breaks. So *outcome unknown* is reported as an error on an open connection: UNCERTAIN.
* The error has a code that they retry. redis-py and go-redis retry LOADING, which therefore means *not done*. But they
  resend the whole pipeline, in which other commands may have been executed. So the connection replaces LOADING with
  NOTDONE, which no client retries, unless the command came alone. TRYAGAIN is unsuitable because go-redis retries it.
* No reply arrives for five seconds, which is also the default of `limits.request_timeout_ms`. So commands that wait for
  the cluster get a reply after four fifths of that limit at the latest. As in Redis, they wait longer only for a
  long request.
"""

from fastkv._core.codes import Status
from fastkv._core.frontend.rate_limit import RATE_LIMITED_MESSAGE
from fastkv._core.frontend.replies import status_message
from fastkv._core.frontend.resp import max_arguments
from fastkv._core.limits import Limit, refusal
from fastkv.api.redis.replies import NOT_AN_INTEGER, CommandError
from fastkv.config import NodeConfig
from fastkv.errors import FastKVError

TIMEOUT_TICKS = 5
"""The number of connection ticks in `limits.request_timeout_ms`."""
COMMAND_TIMEOUT_TICKS = 4
"""The number of ticks after which a command times out."""

CODES: dict[int, str] = {
    Status.OUTCOME_UNKNOWN: "UNCERTAIN",
    Status.PERMISSION_DENIED: "NOPERM",
    Status.NO_SPACE: "MISCONF",
    Status.QUOTA_EXCEEDED: "OOM",
    Status.NO_LEADER: "LOADING",
    Status.OVERLOADED: "LOADING",
    Status.SHUTTING_DOWN: "LOADING",
    Status.TIMEOUT: "LOADING",
    Status.CORRUPT_STATE: "LOADING",
}

REDIS_CHANNEL_DENIED = b"this user has no permissions to access one of the channels used as arguments"
"""Redis's own text, which clients may match."""
REDIS_MESSAGES: dict[int, str] = {Status.NOT_A_NUMBER: NOT_AN_INTEGER}
"""The Redis error text for statuses that have an equivalent in Redis."""


def error_for_status(status: int, payload: bytes = b"") -> CommandError:
    """Return the Redis error for a cluster status."""
    text = (payload or status_message(status)).decode(errors="replace")
    return CommandError(REDIS_MESSAGES.get(status, f"{CODES.get(status, 'ERR')} {text}"), Status(status).name)


def error_for_failure(error: FastKVError, context: str = "") -> CommandError:
    """Return the Redis error for a request to other shards. One without a code of its own was not done."""
    status = Status.__members__.get(error.code, Status.INVALID_REQUEST)
    return CommandError(f"{CODES.get(status, 'NOTDONE')} {context}{error}", status.name)


def command_timeout_s(config: NodeConfig) -> float:
    """Return how long a command may wait for the cluster."""
    return config.limits.request_timeout_ms / 1000 * COMMAND_TIMEOUT_TICKS / TIMEOUT_TICKS


def over_limit(status: int, request_bytes: int, limit_bytes: int) -> CommandError:
    """Return the error for a command that exceeds a rate limit (OVERLOADED) or a size limit (FRAME_TOO_LARGE)."""
    if status == Status.OVERLOADED:
        return error_for_status(status, RATE_LIMITED_MESSAGE)
    if request_bytes > limit_bytes:
        return error_for_status(status, refusal(Limit.FRAME_SIZE, request_bytes, limit_bytes))
    text = b"the request has more than %d arguments; split it, or raise limits.client_frame_bytes"
    return error_for_status(status, text % max_arguments(limit_bytes))


def without_retry(error: CommandError) -> CommandError:
    """Return the error with a code that no client retries, for a command that must not be resent on its own."""
    text = str(error)
    return CommandError(text.replace("LOADING", "NOTDONE", 1), error.code) if text.startswith("LOADING ") else error
