"""The errors that a Redis client gets where the cluster refuses, chosen so that it repeats only what was not done.

redis-py sends again by itself in three cases:

* The connection breaks. So *unknown* is an error on an open connection: UNCERTAIN.
* It is told LOADING, which so means *not done*. But it then repeats a whole pipeline, of which other commands may have
  been done. So the connection turns LOADING into TRYAGAIN unless the command came alone.
* It hears nothing for five seconds, which is also the default of `limits.request_timeout_ms`. So commands about keys
  are answered after four fifths of that limit at the latest.
"""

from __future__ import annotations

from fastkv._core.codes import Status
from fastkv._core.door.replies import text_for
from fastkv.faces.redis.answers import NOT_AN_INTEGER, Refused

TIMEOUT_TICKS = 5
"""`limits.request_timeout_ms`, in the ticks that connections count."""
PATIENCE_TICKS = 4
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

FOR_ALL = ("UNCERTAIN", "LOADING", "MISCONF")
"""What does not depend on who asks for what."""


WORDS: dict[int, str] = {Status.NOT_A_NUMBER: NOT_AN_INTEGER}
"""Where Redis knows the same error: its words."""


def refused(status: int, payload: bytes = b"") -> Refused:
    """The error for a status of the cluster's."""
    text = (payload or text_for(status)).decode(errors="replace")
    return Refused(WORDS.get(status, f"{CODES.get(status, 'ERR')} {text}"), Status(status).name)
