"""The command rules of ACL SETUSER, and the administrative rights that follow from them.

In Redis, a rule alone decides whether a user may run an administrative command. So a rule that allows one also grants
its right, and the right's other commands then need rules that deny them.
"""

from collections.abc import Iterable

from fastkv.api.redis.acl.catalog import WIDENING_RIGHTS
from fastkv.kv.auth import ALL_COMMANDS, NO_COMMANDS, UserRules, add_command_rule
from fastkv.service.access.command_catalog import CommandCatalog


class CommandEdit:
    """A user's rules and rights while further rules are applied."""

    def __init__(self, catalog: CommandCatalog, rules: UserRules, rights: Iterable[str]) -> None:
        self._catalog = catalog
        self.rules = _as_one_list(catalog, rules)
        self.rights = set(rights)
        self._denied = catalog.denied_by(self.rules)

    def apply(self, rule: str) -> None:
        """Apply a rule that the catalog knows."""
        named = self._catalog.named_by(rule)
        used = {right: names for right, names in self._catalog.commands_by_right.items() if not named.isdisjoint(names)}
        if rule.startswith("+"):
            for right in sorted(used.keys() - self.rights):
                for name in sorted(used[right] - named - self._denied):
                    self._add(f"-{name}")
            self.rights |= used.keys()
        self._add(rule)
        if rule.startswith("-"):
            self.rights -= {right for right, names in used.items() if names - WIDENING_RIGHTS.keys() <= self._denied}

    def _add(self, rule: str) -> None:
        self.rules = add_command_rule(self.rules, rule)
        update = self._denied.update if rule.startswith("-") else self._denied.difference_update
        update(self._catalog.named_by(rule))

    def describe(self) -> str:
        """Return rules that give the same result in Redis: the user's own, and one for each command without its right.
        """
        lacking = [names for right, names in self._catalog.commands_by_right.items() if right not in self.rights]
        useless = set[str]().union(*lacking) - WIDENING_RIGHTS.keys() - self._denied
        return " ".join([*self.rules, *(f"-{name}" for name in sorted(useless))])


def _as_one_list(catalog: CommandCatalog, rules: UserRules) -> list[str]:
    """Return the rules of a user's only role that has any, or else rules that name single commands."""
    if len(rules) == 1 and len(rules[0]) == 1:
        return rules[0][0].split()
    denied = catalog.denied_to(rules)
    allowed = catalog.named_by(ALL_COMMANDS) - denied
    # A command's rule also covers its subcommands. It sorts before them, so that theirs can correct it.
    listed = [ALL_COMMANDS if len(denied) <= len(allowed) else NO_COMMANDS]
    current = catalog.denied_by(listed)
    for name in sorted(denied | allowed):
        if (name in current) != (name in denied):
            listed.append(f"-{name}" if name in denied else f"+{name}")
            current = catalog.denied_by(listed)
    return listed
