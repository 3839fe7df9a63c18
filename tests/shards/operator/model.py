"""What must be true, derived from acknowledgements and the operator's decisions. It uses none of the product's code."""

from binascii import crc_hqx
from dataclasses import dataclass, field
from itertools import count

SLOTS = 16384
SLOTS_PER_KEY = 512

Values = dict[str, frozenset[str | None]]
"""The possible values of each key: several after a write with an unknown outcome, and None if it is absent."""


def slot_of(key: str) -> int:
    return crc_hqx(key.encode(), 0) % SLOTS


def _first_key_in(slots: range) -> str:
    return next(key for number in count() if slot_of(key := f"key-{number}") in slots)


KEYS = [_first_key_in(range(first, first + SLOTS_PER_KEY)) for first in range(0, SLOTS, SLOTS_PER_KEY)]


def slots_in(text: str) -> set[int]:
    """Parse slots such as 0-99,512."""
    bounds = [part.split("-") for part in text.split(",") if part]
    return {slot for each in bounds for slot in range(int(each[0]), int(each[-1]) + 1)}


def keys_in(text: str) -> set[str]:
    slots = slots_in(text)
    return {key for key in KEYS if slot_of(key) in slots}


@dataclass(frozen=True)
class Backup:
    """The backup of one shard."""

    file: str
    shard: str
    values: Values


@dataclass
class Account:
    """The last change of a user."""

    password: str
    exists: bool
    known_to: set[str] = field(default_factory=set)
    """The shards that were seen to have the change."""
    is_everywhere: bool = False
    """Whether it has reached all shards, so that any later shard must have it too."""


class Model:
    """The deployment that clients use. Clusters appear by name."""

    def __init__(self) -> None:
        self.values: Values = dict.fromkeys(KEYS, frozenset([None]))
        self.holders: dict[str, str] = {}
        """The cluster that last served each key."""
        self.served: set[str] = set()
        """The keys that had an owner at the last check."""
        self.at_risk: set[str] = set()
        """The keys of lost clusters, which may return to their values in a backup."""
        self.lost: set[str] = set()
        """The clusters whose data the operator has given up."""
        self.copies: set[str] = set()
        """Restored clusters that were initialized without any running shard. Clients do not use them."""
        self.origins: dict[str, Backup] = {}
        """The backup of each restored cluster."""
        self.sources: dict[str, str] = {}
        """The source of each cluster that began as a standby."""
        self.backups: list[Backup] = []
        self.directories: dict[str, list[Backup]] = {}
        """The results of `fastkv shard backup`."""
        self.accounts: dict[str, Account] = {}

    @property
    def shards(self) -> list[str]:
        """The clusters that hold keys, in slot order."""
        return list(dict.fromkeys(self.holders[key] for key in KEYS if key in self.holders))

    def keys_of(self, name: str) -> set[str]:
        return {key for key, holder in self.holders.items() if holder == name}

    def allowed_values(self, name: str, key: str) -> frozenset[str | None]:
        """Return what a cluster may serve: the last write or, if that was lost, the value in its backup."""
        if key in self.at_risk and name in self.origins:
            return self.origins[name].values.get(key, frozenset())
        return self.values[key]

    def record_read(self, name: str, key: str, value: str | None) -> None:
        self.values[key] = frozenset([value])
        self.holders[key] = name
        self.at_risk.discard(key)

    def record_write(self, key: str, value: str, *, is_acknowledged: bool) -> None:
        self.values[key] = frozenset([value]) if is_acknowledged else self.values[key] | {value}

    def record_backup(self, file: str, name: str, keys: set[str]) -> Backup:
        self.backups.append(Backup(file, name, {key: self.values[key] for key in keys}))
        return self.backups[-1]

    def backups_with(self, keys: set[str]) -> list[Backup]:
        return [backup for backup in self.backups if keys <= backup.values.keys()]

    def record_loss(self, name: str) -> None:
        """Give up what only this cluster has. A standby may have taken over the keys that its source has released."""
        released = self.keys_of(self.sources.get(name, "")) - self.served
        for key in self.keys_of(name) | released:
            self.at_risk.add(key)
            del self.holders[key]
        self.lost.add(name)
        self.origins.pop(name, None)
        self.sources.pop(name, None)
        self.copies.discard(name)
        for user, account in list(self.accounts.items()):
            account.known_to.discard(name)
            if not account.known_to:
                del self.accounts[user]
