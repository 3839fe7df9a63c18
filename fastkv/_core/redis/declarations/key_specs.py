"""Where a command's keys are. Each command's `Spec` has one of these."""

from collections.abc import Sequence
from dataclasses import dataclass


@dataclass(frozen=True)
class KeyRange:
    """Keys at fixed positions, as COMMAND reports them: the command's name is 0, and -1 is the last argument."""

    first: int = 0
    last: int = 0
    step: int = 0

    @property
    def is_movable(self) -> bool:
        """Whether other arguments determine where some keys are."""
        return type(self) is not KeyRange

    def find(self, arguments: Sequence[bytes]) -> Sequence[bytes] | None:
        """Return the keys among the arguments, or None if those are invalid."""
        stop = self.last + 1 + (len(arguments) if self.last < 0 else 0)
        return arguments[self.first : stop : self.step] if self.first else ()


@dataclass(frozen=True)
class CountedKeys(KeyRange):
    """Further keys that follow their number, which is at position `at`. Each takes `stride` arguments."""

    at: int = 0
    stride: int = 1

    def counted_positions(self, arguments: Sequence[bytes]) -> range:
        """Return the positions of these keys. There are none if their number is invalid."""
        text, start = arguments[self.at], self.at + 1
        count = int(text) * self.stride if text.isdigit() and len(text) < 20 else 0
        return range(start, start + count if count <= len(arguments) - start else start, self.stride)

    def find(self, arguments: Sequence[bytes]) -> Sequence[bytes] | None:
        counted = [arguments[at] for at in self.counted_positions(arguments)]
        return [*(super().find(arguments) or ()), *counted] if counted else None


class StreamKeys(KeyRange):
    """The first half of the arguments after STREAMS."""

    def find(self, arguments: Sequence[bytes]) -> Sequence[bytes] | None:
        at = 1
        while at < len(arguments) and (option := arguments[at].lower()) != b"streams":
            at += {b"group": 3, b"noack": 1}.get(option, 2)
        return arguments[at + 1 : (len(arguments) + at + 1) // 2] or None


class SortKeys(KeyRange):
    """The key of SORT, and its destination."""

    def find(self, arguments: Sequence[bytes]) -> Sequence[bytes] | None:
        at, found = 2, [arguments[1]]
        while at < len(arguments):
            option = arguments[at].lower()
            if option == b"store":
                found[1:] = arguments[at + 1 : at + 2]
            at += {b"limit": 3, b"by": 2, b"get": 2, b"store": 2}.get(option, 1)
        return found


@dataclass(frozen=True)
class RadiusKeys(KeyRange):
    """The key of GEORADIUS or GEORADIUSBYMEMBER, and its destination."""

    options_at: int = 0

    def find(self, arguments: Sequence[bytes]) -> Sequence[bytes] | None:
        at, found = self.options_at, [arguments[1]]
        while at < len(arguments):
            if arguments[at].lower() in (b"store", b"storedist"):
                at += 1
                found[1:] = arguments[at : at + 1]
            at += 1
        return found


NO_KEYS = KeyRange()
ONE_KEY = KeyRange(1, 1, 1)
TWO_KEYS = KeyRange(1, 2, 1)
ALL_KEYS = KeyRange(1, -1, 1)
ALL_BUT_LAST = KeyRange(1, -2, 1)
SECOND_ARGUMENT = KeyRange(2, 2, 1)
