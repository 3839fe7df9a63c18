"""The settings that can change while a node runs. A restart returns to the configuration."""

import logging
from collections.abc import Callable, Mapping
from operator import attrgetter
from typing import Any

from fastkv.config import NodeConfig
from fastkv.config.fields import rules
from fastkv.config.names import name_hint
from fastkv.config.settings import SECTIONS
from fastkv.service.diagnostics.fields import Json

log = logging.getLogger(__name__)

ACL_LOG_ENTRIES = "logging.acl_log_entries"
REDIS_TIMEOUT = "server.redis_timeout_s"
TRACKED_KEYS = "limits.tracked_keys"
NAMES = (
    "logging.level", "logging.slow_log_us", "logging.slow_log_entries", "logging.latency_spike_ms",
    "limits.user_requests_per_s", "limits.user_requests_in_flight", "limits.address_requests_per_s",
    "limits.address_requests_in_flight", TRACKED_KEYS, REDIS_TIMEOUT, ACL_LOG_ENTRIES,
)  # fmt: skip


def parse_setting(name: str, value: object) -> Any:
    """Return a setting's value, which may be given as text. Raise ValueError if either is invalid."""
    if name not in NAMES:
        if hint := name_hint(name[:80]):
            raise ValueError(f"unknown setting {name!r:.80}{hint}")
        raise ValueError(f"{name!r:.80} cannot change while a node runs; these can: {', '.join(NAMES)}")
    section, _, key = name.partition(".")
    rule = rules(SECTIONS[section])[key]
    try:
        return rule.parse(str(value))
    except ValueError as error:
        raise ValueError(f"{name} {rule.problem(str(value)[:64], error)}") from None


class LiveSettings:
    """The current `values` of one node."""

    def __init__(self, config: NodeConfig) -> None:
        self.values: Json = {name: attrgetter(name)(config) for name in NAMES}
        self._listeners: list[tuple[str, Callable[[], object]]] = []

    def on_change(self, prefix: str, listener: Callable[[], object]) -> None:
        """Call `listener` after a change of settings whose names have a prefix. Listeners are called in order."""
        self._listeners.append((prefix, listener))

    def change(self, values: Mapping[str, Any]) -> Json:
        """Apply results of `parse_setting`, and return all values."""
        changed = {name: value for name, value in values.items() if self.values.get(name, value) != value}
        for name, value in changed.items():
            log.warning("%s is now %s instead of %s, until this node restarts", name, value, self.values[name])
        self.values = self.values | changed
        for prefix, listener in self._listeners:
            if any(name.startswith(prefix) for name in changed):
                listener()
        return self.values
