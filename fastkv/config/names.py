"""Finds a setting by its name in Redis or Valkey, or by another spelling of its own name."""

import re

from fastkv.config.fields import rules
from fastkv.config.settings import SECTIONS

REDIS_NAMES = {
    "acllog-max-len": "logging.acl_log_entries",
    "bind": "server.host",
    "busy-reply-threshold": "limits.request_duration_ms",
    "commandlog-execution-slower-than": "logging.slow_log_us",
    "commandlog-slow-execution-max-len": "logging.slow_log_entries",
    "databases": "limits.databases",
    "latency-monitor-threshold": "logging.latency_spike_ms",
    "loglevel": "logging.level",
    "lua-time-limit": "limits.request_duration_ms",
    "maxclients": "limits.connections",
    "port": "server.redis_port",
    "proto-max-bulk-len": "limits.value_bytes",
    "slowlog-log-slower-than": "logging.slow_log_us",
    "slowlog-max-len": "logging.slow_log_entries",
    "tcp-keepalive": "server.tcp_keepalive_s",
    "timeout": "server.redis_timeout_s",
    "tls-ca-cert-file": "tls.ca",
    "tls-cert-file": "tls.cert",
    "tls-key-file": "tls.key",
    "tracking-table-max-keys": "limits.tracked_keys",
}
"""The setting for each name of Redis or Valkey. Both have the same unit."""
QUOTA_NAMES = ("maxmemory", "maxmemory-policy", "quota-backend-bytes")
"""Settings of Redis and etcd that are replicated state in fastkv."""


def _fold(name: str) -> str:
    return re.sub("[-_]", "", name).lower()


_SETTINGS = [f"{section}.{key}" for section, kind in SECTIONS.items() for key in rules(kind)]
_BY_SPELLING = {_fold(name): REDIS_NAMES.get(name, name) for name in (*_SETTINGS, *REDIS_NAMES)}


def find_setting(name: str) -> str | None:
    """Return the dotted name of the setting that `name` means, in snake, kebab or camel case, or None."""
    return _BY_SPELLING.get(_fold(name))


def name_hint(name: str) -> str:
    """Return the suffix for an error about a name that has an equivalent in fastkv, or "" for any other name."""
    if _fold(name) in map(_fold, QUOTA_NAMES):
        return "; use `fastkv quota set`"
    setting = find_setting(name)
    return f"; in fastkv, this is {setting}" if setting not in (None, name) else ""
