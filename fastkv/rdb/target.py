"""The server that will load an RDB file or a payload, as far as that changes the encoding (docs/adr/0090)."""

import re
from typing import NamedTuple

AUTO = "auto"
OLDEST = (7, 0)
ACTIVE_TIMES_SINCE = (7, 2)
FIELD_TTLS_SINCE = {"redis": (7, 4), "valkey": (9, 0)}
SHORT_SIZES_SINCE = {"redis": (8, 8), "valkey": (9, 1)}
_TARGET = re.compile(
    r"(?:\S*/)?(redis|valkey)(?:[-_ ](?:server|oss|version))?[-_ :@=]*(?:v=?)?"
    r"([0-9]{1,3})(?:\.([0-9]{1,3}))?(?:[-.+@ ].*)?"
)


class Target(NamedTuple):
    """A server, `redis` or `valkey`, and its major and minor version."""

    server: str
    version: tuple[int, int]

    def __str__(self) -> str:
        return f"{self.server}-{self.version[0]}.{self.version[1]}"

    @property
    def is_valkey(self) -> bool:
        """Whether the TTLs of hash fields have Valkey's form."""
        return self.server == "valkey"

    @property
    def has_active_times(self) -> bool:
        """Whether the consumers of its streams have an active time."""
        return self.version >= ACTIVE_TIMES_SINCE

    @property
    def has_field_ttls(self) -> bool:
        """Whether the fields of its hashes can have a TTL."""
        return self.version >= FIELD_TTLS_SINCE[self.server]

    @property
    def has_short_sizes(self) -> bool:
        """Whether its listpacks have the newer of the two forms that `_core/redis/helpers/rdb_writer.pyx` describes."""
        return self.version >= SHORT_SIZES_SINCE[self.server]


def parse_target(text: str) -> Target | None:
    """Parse a name such as `redis-7.2`, an image's tag, or the output of `--version`. Return None for `auto`.

    Raises ValueError, whose message follows the text.
    """
    if (text := text.strip().lower()) == AUTO:
        return None
    if (match := _TARGET.fullmatch(text)) is None:
        raise ValueError("is invalid: name the server and its version, such as redis-7.2 or valkey-9.1")
    server, major, minor = match.groups()
    target, changed = Target(server, (int(major), int(minor or 0))), Target(server, SHORT_SIZES_SINCE[server])
    if target.version < OLDEST:
        raise ValueError("is not supported: the RDB format needs version 7.0 or later")
    if minor is None and target.version[0] == changed.version[0]:
        raise ValueError(f"is ambiguous, because the format changed in {changed}: add the minor version")
    return target


def normalize_target(text: str) -> str:
    """Return the usual spelling of a target. Raises ValueError."""
    return str(parse_target(text) or AUTO)
