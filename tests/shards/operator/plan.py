"""What a seed selects: the clusters, the operator's tasks, and the kinds of mistakes."""

from dataclasses import dataclass
from enum import Enum, auto
from random import Random

EPISODES = ("split", "split_run", "replace_shard", "restore_all", "outage")
"""The functions of `episodes` that can follow `create`."""


class Mistake(Enum):
    KILL = auto()
    """A command dies between two steps."""
    WRONG_ADDRESS = auto()
    """An address is repeated, or is that of another cluster, another port or nothing."""
    SOURCE_ADDRESS = auto()
    """`finish` gets the source instead of the standby."""
    OMITTED_SHARD = auto()
    NO_AUTH = auto()
    NO_SHARDS_USER = auto()
    SOURCE_SCHEMA = auto()
    """A standby has the PostgreSQL schema of its source."""
    RUNNING_NODES = auto()
    """The nodes to restore are already running, without data."""
    USED_NODES = auto()
    """The nodes to restore have the data of another backup."""
    STALE_BACKUP = auto()
    """A backup is from before a split."""
    STALE_USERS = auto()
    """A backup is from before a change of users."""
    REPLACED_TOO_EARLY = auto()
    """A shard is replaced while it runs."""
    OLD_SHARD_RETURNS = auto()
    CRASH_IN_SPLIT = auto()
    """The source or the standby stops, or is lost, at the release."""
    INTERRUPTION = auto()
    """An unrelated command runs between two steps of a task."""


@dataclass(frozen=True)
class Plan:
    seed: int = 0
    episodes: tuple[str, ...] = ()
    mistakes: tuple[Mistake, ...] = ()
    rate: float = 1.0
    """The probability of each of these mistakes at each opportunity."""
    shards: int = 2
    nodes: int = 1
    postgres: bool = False
    victim: int | None = None
    """The position in slot order of the shard that stops or is lost, unless that is random."""
    deploy: float = 0.5
    """The probability of --deploy."""
    stride: int = 12
    """A killed command is repeated, and gets up to this many steps further before the next kill."""
    persistence: float = 0.7
    """The probability of repeating a killed command instead of asking for advice."""


def draw(seed: int) -> Plan:
    """Return a seed's plan. It omits some mistakes, because a frequent one can keep a run from reaching another."""
    random = Random(seed)
    return Plan(
        seed,
        episodes=tuple(random.choices(EPISODES, weights=(3, 2, 4, 2, 1), k=4)),
        mistakes=tuple(mistake for mistake in Mistake if random.random() < 0.7),
        rate=0.45,
        shards=random.choice((1, 2, 2, 3)),
        nodes=3 if random.random() < 0.15 else 1,
        postgres=random.random() < 0.15,
    )
