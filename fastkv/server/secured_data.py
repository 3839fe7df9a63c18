"""Keeps a node from serving anonymously because a setting was lost from its configuration (docs/adr/0161).

The users' document records `auth.enabled` for backups and other nodes. A starting node may not have applied that record
yet, and a cluster before protocol version 12 has none, so the data directory has a marker too.
"""

import logging
from dataclasses import replace
from pathlib import Path

from fastkv.config import NodeConfig
from fastkv.errors import ConfigError
from fastkv.storage.directory import CERTIFIED_FILE
from fastkv.storage.directory import SECURED_FILE as SECURED_FILE
from fastkv.support.fsync import is_disk_full, write_durably

log = logging.getLogger(__name__)


def keep_secured(config: NodeConfig) -> NodeConfig:
    """Record the settings in the open data directory, and return the configuration with the recorded default.

    Raises ConfigError if client certificates were the only protection, and nothing replaces them.
    """
    secured, certified = config.data_dir / SECURED_FILE, config.data_dir / CERTIFIED_FILE
    if config.auth.enabled is None and secured.exists():
        log.warning("requiring authentication, as at an earlier start; only auth.enabled: false turns it off")
        config = replace(config, auth=replace(config.auth, enabled=True))
    if config.auth.enabled is None and not config.tls.verify_clients and certified.exists():
        raise ConfigError(
            f"{config.data_dir} has data that only clients with a certificate could read: set tls.verify_clients as "
            "before, or set auth.enabled: false to serve the data to anonymous clients"
        )
    if config.auth.enabled:
        _create_marker(secured)
    if config.tls.verify_clients:
        _create_marker(certified)
    return config


def _create_marker(marker: Path) -> None:
    try:
        if not marker.exists():
            write_durably(marker, b"")
    except OSError as error:
        if not is_disk_full(error):
            raise
        log.warning("cannot create %s until the next start: %s", marker, error.strerror)


def require_tls(config: NodeConfig, *, is_secured: bool) -> None:
    """Raise ConfigError if a secured cluster of several nodes has no TLS, so that a client could impersonate a node."""
    if is_secured and len(config.cluster.nodes) > 1 and not config.tls.enabled:
        raise ConfigError(
            f"{config.data_dir} has the data of a cluster with authentication, which requires TLS: configure tls and "
            "auth as before, or set auth.enabled: false to serve the data to anonymous clients"
        )
