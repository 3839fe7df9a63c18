"""What happens to keys, said on Redis' channels: `__keyspace@0__:KEY` says `set`, `del` or `expired`, and
`__keyevent@0__:set` and its like say the key.

They are always on, because they cost nothing while nobody listens. Each is a watch of this node, and only of the keys
and changes that the name means. A connection whose watch ends is closed: its client connects and listens again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterator

from fastkv._core.codes import Status
from fastkv._core.log.command import prefix_end
from fastkv._core.state.history import Cause
from fastkv.api.redis.errors import refused
from fastkv.api.redis.globs import fixed_part, glob
from fastkv.api.redis.replies import Push, encode
from fastkv.api.redis.session import Session
from fastkv.node.watches import Wanted
from fastkv.wire.watches import decode_events

ABOUT_KEYS = b"__key"
"""What names and patterns of these channels begin with: `PSUBSCRIBE *` means other channels."""
OF_A_KEY = b"__keyspace@0__:"
OF_AN_EVENT = b"__keyevent@0__:"
EVENTS = {Cause.CHANGED: b"set", Cause.DELETED: b"del", Cause.EXPIRED: b"expired"}


def wanted_by(name: bytes, *, by_pattern: bool) -> Wanted | None:
    """The changes that a channel, or those like a pattern, can speak of. None if it never speaks."""
    said = fixed_part(name) if by_pattern else name
    if said.startswith(OF_A_KEY):
        key = said.removeprefix(OF_A_KEY)
        return Wanted(key, prefix_end(key) if key else b"") if by_pattern else Wanted(key) if key else None
    causes = 0
    for cause, word in EVENTS.items():
        channel = OF_AN_EVENT + word
        causes |= (channel.startswith(said) if by_pattern else channel == said) << cause
    return Wanted(b"", b"", causes=causes) if causes else None


class Notice:
    """One subscription of one connection."""

    def __init__(self, session: Session, name: bytes, *, by_pattern: bool) -> None:
        self._session = session
        self._name = name
        self._is_meant: Callable[[bytes], object] = glob(name).fullmatch if by_pattern else name.__eq__
        self._by_pattern = by_pattern
        self._speaks = False
        self.end: Callable[[], None] = lambda: None

    async def watch(self) -> None:
        """Begin to watch. Refused if this user may not read the keys, or there are too many watches."""
        wanted = wanted_by(self._name, by_pattern=self._by_pattern)
        if wanted is None:
            return
        begun: asyncio.Future[int] = asyncio.get_running_loop().create_future()

        def tell(status: int, revision: int, events: bytes) -> None:
            if not begun.done():
                begun.set_result(status)
            elif status != Status.OK:
                self._session.connection.abort()
            elif self._speaks:
                self._say(events)

        session = self._session
        self.end = session.service.watch(session.caller, wanted, None, tell, lambda: session.connection.unread)
        status = await begun
        if status != Status.OK:
            raise refused(status)

    def begin(self) -> Callable[[], None]:
        """Say from now on what happens. Call the answer to end it."""
        self._speaks = True
        return self.end

    def _say(self, events: bytes) -> None:
        for channel, message in _messages(events):
            if self._is_meant(channel):
                said = (channel, message)
                push = Push((b"pmessage", self._name, *said) if self._by_pattern else (b"message", *said))
                self._session.hear(encode(push, self._session.protocol))


def _messages(events: bytes) -> Iterator[tuple[bytes, bytes]]:
    for event in decode_events(events):
        word = EVENTS[event.cause]
        yield OF_A_KEY + event.key, word
        yield OF_AN_EVENT + word, event.key
