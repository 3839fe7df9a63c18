"""The part of a command's declaration that COMMAND and ACL CAT report, in the words of Redis.

Clients route by these words, so a command that Redis has must state Redis' own. Only the positions of the keys affect
how a command is executed.
"""

from collections.abc import Callable, Collection, Mapping, Sequence

from fastkv._core.redis.declarations.key_specs import NO_KEYS, KeyRange

KEY_FLAGS = ("RO", "RW", "OW", "RM", "access", "update", "insert", "delete", "not_key", "variable_flags")
FLAGS = (
    "write", "readonly", "denyoom", "admin", "pubsub", "noscript", "blocking", "loading", "stale", "skip_monitor",
    "skip_slowlog", "asking", "fast", "no_auth", "no_mandatory_keys", "no_async_loading", "no_multi", "movablekeys",
    "allow_busy",
)  # fmt: skip
"""In the order of Redis."""
CATEGORIES = (
    "keyspace", "read", "write", "set", "sortedset", "list", "hash", "string", "bitmap", "hyperloglog", "geo", "stream",
    "pubsub", "admin", "fast", "slow", "blocking", "dangerous", "connection", "transaction", "scripting", "json",
)  # fmt: skip
"""In the order of Redis."""
REQUEST_POLICIES = ("all_nodes", "all_shards", "multi_shard", "special")
RESPONSE_POLICIES = ("agg_logical_and", "agg_min", "agg_sum", "all_succeeded", "one_succeeded", "special")
TIPS = (
    "nondeterministic_output",
    "nondeterministic_output_order",
    *(f"request_policy:{policy}" for policy in REQUEST_POLICIES),
    *(f"response_policy:{policy}" for policy in RESPONSE_POLICIES),
)


class Spec:
    """A command's keys, flags and tips. Each string is a list of words, separated by spaces.

    Args:
        keys: Where the keys are.
        key_flags: What the command does to its first key and, if that differs, to the others. Required with `keys`.
        flags: Those that do not follow from the rest of the declaration (see `command_flags.py`). Most often `fast`,
            for constant or logarithmic time for each argument, and `denyoom`, if the command may add data.
        tips: The hints for cluster clients and proxies.
        categories: The ACL categories that replace the one of its group. Those of a container apply to its HELP.
        key_flags_for: Returns the key flags for given arguments. Required with the key flag `variable_flags`.
    """

    def __init__(
        self,
        keys: KeyRange = NO_KEYS,
        *key_flags: str,
        flags: str,
        tips: str = "",
        categories: str | None = None,
        key_flags_for: Callable[[Sequence[bytes]], str] | None = None,
    ) -> None:
        self.keys = keys
        self.key_flags = key_flags
        self.flags = _parse("flag", flags, FLAGS)
        self.tips = _parse("tip", tips, TIPS)
        self.categories = categories
        self.key_flags_for = key_flags_for
        _parse("category", categories or "", CATEGORIES)
        effects = _parse("key flag", " ".join(key_flags), KEY_FLAGS)
        if bool(effects) != (keys != NO_KEYS):
            raise ValueError('invalid Spec: state both the keys and their flags, as in Spec(ONE_KEY, "RO access", …)')
        if ("variable_flags" in effects) != (key_flags_for is not None):
            raise ValueError("invalid Spec: state both the key flag variable_flags and key_flags_for")


class Subcommands(Spec):
    """The `Spec` of each subcommand of an engine's command. All that have keys must have them in the same place."""

    def __init__(self, **specs: Spec) -> None:
        super().__init__(flags="")
        self.specs: Mapping[str, Spec] = specs
        places = {spec.keys for spec in specs.values()} - {NO_KEYS}
        if len(places) > 1:
            raise ValueError(f"invalid Subcommands: the keys of {', '.join(specs)} are in different places")
        if places:
            self.keys = places.pop()


def _parse(kind: str, text: str, known: Collection[str]) -> list[str]:
    words = text.split()
    for word in words:
        if word not in known:
            raise ValueError(f"invalid {kind} {word!r}: use one of {', '.join(known)}")
    return words


CONTAINER = Spec(flags="")
"""For a command that only has subcommands."""
HELP_FLAGS = "loading stale"
