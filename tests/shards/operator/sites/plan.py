"""What a seed selects: the sites, and the steps."""

from dataclasses import dataclass
from random import Random

MOVES = {
    "cut {old}; promote {new}": 4,
    "stop {old}; promote {new}": 3,
    "lose {old}; promote {new}": 1,
    "promote {any}": 2,
    "try_promote {any}": 1,
    "switch {new}": 3,
    "cut {any}": 1,
    "heal": 3,
    "unblock": 2,
    "stop {any}": 1,
    "stop {any} 1": 1,
    "start {any}": 5,
    "stop {any}; start {any}": 1,
    "rebuild {other}": 2,
    "remove {other}": 2,
    "rejoin {other}": 2,
    "copy {any}": 2,
    "revert": 6,
    "copy {other}; revert": 1,
    "backup {any}": 1,
    "status {any}": 1,
    "recover": 1,
}
"""The weight of each. `old` is the site that was last made active, `new` the next one, and `other` any but `old`."""
WITH_ARCHIVE = {"backup {any}": 4, "restore": 8, "backup {other}; restore": 3}
WITH_TOKENS = {"revoke {old}": 3, "stop {other}; revoke {old}": 2, "revoke {any}": 1}
WITH_SPLIT = {"split {layout}": 12, "split {layout} twice": 2, "split {old}": 2}
WITH_SHARDS = {"stop {any} shard1": 3, "stop {any} shard2": 3}
FOLLOWS = {"heal": "cut", "unblock": "cut", "start": "stop", "revert": "copy", "restore": "backup", "rejoin": "promote"}
"""These steps do nothing unless they follow another."""
COMMANDS = ("promote", "try_promote", "switch", "rejoin", "backup", "revoke")
"""The operator starts a site that is down before running one of these in it."""


@dataclass(frozen=True)
class Plan:
    script: str
    """Functions of `steps` with their arguments, separated by semicolons. The operator recovers after the last."""
    layout: str = "ab"
    """The site of each node of a cluster. `a` starts as the active one."""
    shards: int = 0
    """The number of shards at the start, or 0 for an ordinary cluster. There are never more than two."""
    seed: int = 0

    @property
    def steps(self) -> list[list[str]]:
        return [step.split() for step in self.script.split(";")]

    @property
    def is_secure(self) -> bool:
        return "revoke" in self.script

    @property
    def has_archive(self) -> bool:
        return "restore" in self.script


def draw(seed: int, moves: int = 8) -> Plan:
    """Return a seed's plan. It has one optional feature, because each needs more time or processes."""
    random = Random(seed)
    feature, shards = random.choice([({}, 0), (WITH_ARCHIVE, 0), (WITH_TOKENS, 0), (WITH_SPLIT, 1), (WITH_SHARDS, 2)])
    layout = "ab" if shards or feature == WITH_TOKENS else random.choice(("ab", "abc", "abbb", "aaab"))
    weights, sites, old = MOVES | feature, sorted(set(layout)), "a"
    script: list[str] = []
    down: set[str] = set()
    for _ in range(moves):
        done = {step.split()[0] for step in script}
        choices = [move for move in weights if FOLLOWS.get(move.split()[0]) in (None, *done)]
        (move,) = random.choices(choices, [weights[move] for move in choices])
        other = random.choice([site for site in sites if site != old])
        chosen = random.choice(sorted(down) if down and move.startswith("start") else sites)
        for step in move.format(old=old, new=other, other=other, any=chosen, layout=layout).split("; "):
            name, site, *_ = *step.split(), ""
            script += [f"start {site}", step] if name in COMMANDS and site in down else [step]
            down = down | {site} if name == "stop" else down - {site} if name in ("start", *COMMANDS) else down
        weights = MOVES if move in WITH_SPLIT else weights
        old = other if "{new}" in move else old
    return Plan("; ".join(script), layout, shards, seed)
