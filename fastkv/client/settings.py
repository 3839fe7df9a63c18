"""The settings shared by all parts of a client."""

from __future__ import annotations

from dataclasses import dataclass, field

from fastkv.client.tls import ClientTls

PASSWORD_CHECK_S = 4.0
"""Extra time for a handshake with a password. Hashing is deliberately slow, and much slower on a busy node."""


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
    follow_leader: bool = True
    """Whether to switch to the leader. If False, only the endpoints are used, and followers forward requests."""

    @property
    def hello_timeout_s(self) -> float:
        """`connect_timeout_s`, plus the time to verify a password if one is used."""
        return self.connect_timeout_s + (PASSWORD_CHECK_S if self.credentials.startswith(b"Basic ") else 0)

    def __post_init__(self) -> None:
        for name in ("timeout_s", "connect_timeout_s", "max_in_flight", "ping_after_s", "answer_limit_s"):
            if not getattr(self, name) > 0:
                raise ValueError(f"{name} must be greater than 0, got {getattr(self, name)!r}")
        if self.silence_limit_s <= self.ping_after_s:
            raise ValueError("silence_limit_s must be greater than ping_after_s, to leave time for a PING response")
