"""Evaluates the command rules of roles, such as `+@all -@dangerous`, as Redis does (docs/adr/0198).

Roles store the rules instead of their result, so that a category also covers the commands of later releases.
"""

from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache
from typing import NamedTuple

from fastkv._core.frontend.command_rules import CommandRules
from fastkv.kv.auth import UserRules, parse_command_rules

CACHED_RULES = 1024


class CommandFacts(NamedTuple):
    """What the rules need to know of a command or a subcommand."""

    name: str
    categories: Sequence[str]
    right: str
    """The administrative right that it uses, or an empty string."""
    is_exempt: bool
    """Whether no rule can deny it, as for AUTH."""


class CommandCatalog:
    """All Redis commands. `rows` is for `CommandRules`."""

    def __init__(self, commands: Iterable[CommandFacts], categories: Iterable[str], rows: Mapping[bytes, int]) -> None:
        self._rows = rows
        self._named: dict[str, set[str]] = {f"@{category}": set() for category in ("all", *categories)}
        self.commands_by_right = defaultdict[str, set[str]](set)
        for each in commands:
            for name in (each.name, each.name.partition("|")[0], "@all", *(f"@{kind}" for kind in each.categories)):
                self._named.setdefault(name, set()).update(() if each.is_exempt else (each.name,))
            if each.right:
                self.commands_by_right[each.right].add(each.name)
        self.resolve = lru_cache(CACHED_RULES)(self._resolve)

    def is_known(self, rule: str) -> bool:
        """Return whether a rule such as `-@admin` names a command, a subcommand or a category."""
        return rule[1:] in self._named

    def find_problem(self, text: str) -> str:
        """Return why a role cannot have these rules, or an empty string. A misspelt denial would deny nothing."""
        try:
            unknown = [rule for rule in parse_command_rules(text) if not self.is_known(rule)]
        except ValueError as error:
            return str(error)
        return f"invalid command rule {unknown[0][:64]!r}: no such command or category; see ACL CAT" if unknown else ""

    def named_by(self, rule: str) -> set[str]:
        """Return the commands of a rule. One that a later release has stored may have none here."""
        return self._named.get(rule[1:], set())

    def denied_by(self, rules: Iterable[str]) -> set[str]:
        """Return the commands that some rules deny, if they are applied in order to all commands."""
        denied: set[str] = set()
        for rule in rules:
            (denied.update if rule.startswith("-") else denied.difference_update)(self.named_by(rule))
        return denied

    def denied_to(self, rules: UserRules) -> set[str]:
        """Return the commands that all of a user's roles with rules deny."""
        by_role = [set[str]().union(*(self.denied_by(each.split()) for each in role)) for role in rules]
        return set.intersection(*by_role) if by_role else set()

    def _resolve(self, rules: UserRules) -> CommandRules | None:
        """Return the compiled form of `denied_to`, or None if nothing is denied."""
        denied = self.denied_to(rules)
        return CommandRules(map(str.encode, denied), self._rows) if denied else None

    def complete_rights(self, rights: frozenset[str], rules: UserRules) -> frozenset[str]:
        """Return the rights of which no command is denied. Only they apply to requests that are not Redis commands."""
        denied = self.denied_to(rules)
        return frozenset(right for right in rights if denied.isdisjoint(self.commands_by_right[right]))
