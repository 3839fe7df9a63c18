"""The settings of a client, which all its parts share."""

from __future__ import annotations

import ssl
from dataclasses import dataclass, field

PASSWORD_CHECK_S = 4.0
"""How much longer the answer to a HELLO with a password may take. Checking one keeps a processor busy for a while, by
intention, and a node that is busy otherwise takes a multiple of that."""


@dataclass(frozen=True, slots=True)
class Settings:
    """The limits of a client, and how it introduces itself."""

    timeout_s: float = 5.0
    """How long a request may take, with all its tries, where the call does not say."""
    connect_timeout_s: float = 1.0
    """How long one node may take to accept a connection and answer its HELLO."""
    max_in_flight: int = 4096
    """Requests under way at once; further ones wait for their turn."""
    ping_after_s: float = 1.0
    """A node silent for so long while answers are due is asked for a sign of life."""
    silence_limit_s: float = 3.0
    """A node silent for so long while answers are due counts as gone, whatever TCP says."""
    answer_limit_s: float = 0.75
    """A node that answers no request for so long is asked no more where others are known; see `request_watchdog`."""
    cluster: str = ""
    """The cluster's name, so that no other is written to by mistake; empty for any."""
    credentials: bytes = field(default=b"", repr=False)
    tls: ssl.SSLContext | None = None
    """How connections are encrypted; None for clear text."""
    follow_leader: bool = True
    """Whether to move to the leader; False stays with the endpoints, whose followers forward."""

    @property
    def hello_timeout_s(self) -> float:
        """`connect_timeout_s`, and what a password takes to check."""
        return self.connect_timeout_s + (PASSWORD_CHECK_S if self.credentials.startswith(b"Basic ") else 0)

    def __post_init__(self) -> None:
        for name in ("timeout_s", "connect_timeout_s", "max_in_flight", "ping_after_s", "answer_limit_s"):
            if not getattr(self, name) > 0:
                raise ValueError(f"{name} must be greater than 0, got {getattr(self, name)!r}")
        if self.silence_limit_s <= self.ping_after_s:
            raise ValueError("silence_limit_s must be greater than ping_after_s, to leave time for a PING response")
