"""The phase of an import that follows Redis, and how far it has come."""

from collections.abc import Callable
from typing import Literal

Phase = Literal["receiving", "loading", "following", "cutover"]


class Progress:
    """The threads of an import set the attributes. `on_message` receives its events and warnings."""

    def __init__(self, on_message: Callable[[str], None]) -> None:
        self.phase: Phase = "receiving"
        self.snapshot_bytes = 0
        self.loaded_bytes = 0
        """The part of the snapshot that is written."""
        self.keys = 0
        self.commands = 0
        self.offset: int | None = None
        """The applied position in the replication stream."""
        self.has_stale_documents = False
        """Whether JSON documents have changed before that position, and are not copied yet."""
        self._on_message = on_message
        self._last_message = ""

    def note(self, message: str) -> None:
        """Report an event, unless it repeats the previous one."""
        if message != self._last_message:
            self._last_message = message
            self._on_message(message)

    def warn(self, message: str) -> None:
        """Report a warning, unless it repeats the previous event."""
        self.note(f"warning: {message}")
