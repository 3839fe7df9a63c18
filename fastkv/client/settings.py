"""The settings shared by all parts of a client."""

from dataclasses import dataclass, field

from fastkv.client.tls import ClientTls
from fastkv.codec import PRIVATE_DB

PASSWORD_CHECK_S = 4.0
"""Extra time for a handshake with a password. Hashing is deliberately slow, and much slower on a busy node."""


def check_db(db: int) -> int:
    """Return a database number. Raises TypeError or ValueError if no cluster can have that database."""
    if not isinstance(db, int) or isinstance(db, bool):
        raise TypeError(f"db must be an int, not {type(db).__name__}")
    if not 0 <= db < PRIVATE_DB:
        raise ValueError(f"db must be from 0 to {PRIVATE_DB - 1}, got {db}")
    return db


@dataclass(frozen=True, slots=True)
class Settings:
    """A client's timeouts, limits and credentials."""

    timeout_s: float = 5.0
    """The default time limit of a request, including retries."""
    connect_timeout_s: float = 1.0
    """How long one node may take to accept a connection and answer its HELLO."""
    max_in_flight: int = 4096
    """The maximum number of concurrent requests. Further requests are queued."""
    ping_after_s: float = 1.0
    """Send a PING after this much silence while responses are outstanding."""
    silence_limit_s: float = 3.0
    """Consider a node dead after this much silence while responses are outstanding, even if TCP reports no error."""
    answer_limit_s: float = 0.75
    """Switch to another known node if this one answers no request for this long; see `request_watchdog`."""
    cluster: str = ""
    """The expected cluster name, which prevents writing to the wrong cluster. Empty accepts any."""
    credentials: bytes = field(default=b"", repr=False)
    tls: ClientTls | None = None
    """The source of TLS contexts, or None for plaintext."""
    trusted_network: bool = False
    """Whether a password or token may be sent beyond loopback without TLS."""
    follow_leader: bool = True
    """Whether to switch to the leader. If False, only the endpoints are used, and followers forward requests."""
    db: int = 0
    """The database that requests apply to."""
    client_id: str = ""
    """The ID in the HELLO."""

    @property
    def hello_timeout_s(self) -> float:
        """`connect_timeout_s`, plus the time to verify a password if one is used."""
        return self.connect_timeout_s + (PASSWORD_CHECK_S if self.credentials.startswith((b"Basic ", b"Plain ")) else 0)

    def __post_init__(self) -> None:
        check_db(self.db)
        for name in ("timeout_s", "connect_timeout_s", "max_in_flight", "ping_after_s", "answer_limit_s"):
            if not getattr(self, name) > 0:
                raise ValueError(f"{name} must be greater than 0, got {getattr(self, name)!r}")
        if self.silence_limit_s <= self.ping_after_s:
            raise ValueError("silence_limit_s must be greater than ping_after_s, to leave time for a PING response")
