"""A command's flags and ACL categories: those that its `Spec` states, and those that follow from its declaration."""

from fastkv._core.redis.declarations.command_spec import CATEGORIES, FLAGS
from fastkv.api.redis.command_table import Command

GROUP_CATEGORIES = {"generic": "keyspace", "sorted-set": "sortedset", "transactions": "transaction"}
"""The groups of COMMAND DOCS whose category has another name."""
GROUPS_WITHOUT_DATA = ("connection", "scripting")
"""The engine's groups in which the trait WRITES does not tell whether Redis has the flag `write` or `readonly`."""


def flags_of(command: Command) -> list[str]:
    """Return the flags of a command, in the order of Redis."""
    if _is_container(command) or command.name.endswith("|help"):
        return command.spec.flags
    is_on_data = command.engine is not None and command.engine.group not in GROUPS_WITHOUT_DATA
    derived = {
        "write": is_on_data and command.writes,
        "readonly": is_on_data and not command.writes,
        "admin": command.permission,
        "pubsub": command.topic == "pubsub",
        "blocking": command.engine and command.engine.timeout_at,
        "no_auth": not command.requires_auth,
        "no_multi": command.no_multi,
        "movablekeys": command.keys.is_movable,
    }
    return [flag for flag in FLAGS if flag in command.spec.flags or derived.get(flag)]


def categories_of(command: Command) -> list[str]:
    """Return the ACL categories of a command, in the order of Redis."""
    if _is_container(command):
        return ["slow"]
    group = command.engine.group if command.engine and command.topic == "server" else command.topic
    flags = flags_of(command)
    found = set(flags)
    if command.spec.categories is None:
        found.add(GROUP_CATEGORIES.get(group, group))
    else:
        found.update(command.spec.categories.split())
    if "readonly" in flags and group != "scripting":
        found.add("read")
    if "admin" in flags:
        found.add("dangerous")
    if "fast" not in flags:
        found.add("slow")
    return [name for name in CATEGORIES if name in found]


def _is_container(command: Command) -> bool:
    return command.group and command.on_session is None
