"""The exceptions that end a Redis command."""

from fastkv._core.codes import Status
from fastkv._core.limits import refusal

SYNTAX = b"ERR syntax error"
NOT_AN_INTEGER = b"ERR value is not an integer or out of range"
NOT_A_FLOAT = b"ERR value is not a valid float"
NO_SUCH_KEY = b"ERR no such key"
CROSS_SLOT = b"CROSSSLOT Keys in request don't hash to the same slot"
DISCARDED = b"EXECABORT Transaction discarded because of previous errors."
WRONG_TYPE = b"WRONGTYPE Operation against a key holding the wrong kind of value"


class ReplyError(Exception):
    """An error reply, such as `ERR syntax error`. The command is rolled back; its transaction or script continues."""

    def __init__(self, bytes text not None):
        Exception.__init__(self, text)
        self.text = text


class Abort(Exception):
    """A limit or a permission that rolls back the whole transaction or script. A script cannot catch it.

    With PERMISSION_DENIED, `text` is the encoded denial; see `requests.pyx`.
    """

    def __init__(self, bytes text not None, status=Status.TRANSACTION_TOO_LARGE):
        Exception.__init__(self, text)
        self.text, self.status = text, status


def over_limit(limit, measured, maximum, status=Status.TRANSACTION_TOO_LARGE):
    """Return the Abort for a request that has exceeded a `Limit`."""
    return Abort(b"ERR " + refusal(limit, measured, maximum), status)


class KeyExpired(Exception):
    """A linearizable read found an expired key. It must wait until the log has deleted the key."""


class NeedsDrain(Exception):
    """A request depends on the outcome of an entry in flight. It runs again once the whole log is applied."""
