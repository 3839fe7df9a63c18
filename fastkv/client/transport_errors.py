"""Transport errors, which record whether the request was sent.

`ConnectionLostError` and `DeadlinePassedError` are internal: `cluster` converts them to public exceptions.
"""

from fastkv.errors import NotDone


class ClientClosed(NotDone):
    """The client is closed."""

    code = "CLIENT_CLOSED"


class ConnectionLostError(Exception):
    """The connection closed before the response arrived. `sent` is True if the server may have the request."""

    def __init__(self, reason: Exception, *, sent: bool) -> None:
        super().__init__(str(reason))
        self.reason = reason
        self.sent = sent


class DeadlinePassedError(Exception):
    """The deadline passed before the response arrived. `sent` is True if the server may have the request."""

    def __init__(self, *, sent: bool) -> None:
        super().__init__("timed out waiting for a response")
        self.sent = sent
