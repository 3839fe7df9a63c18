"""Keeps a node from serving anonymously because `auth.enabled` was lost from its configuration (docs/adr/0161).

The users' document records the setting for backups and other nodes. A starting node may not have applied that record
yet, and a cluster before protocol version 12 has none, so the data directory has a marker too.
"""

import logging
from dataclasses import replace

from fastkv.config import NodeConfig
from fastkv.errors import ConfigError
from fastkv.storage.directory import SECURED_FILE as SECURED_FILE
from fastkv.storage.fsync import is_disk_full, write_durably

log = logging.getLogger(__name__)


def keep_secured(config: NodeConfig) -> NodeConfig:
    """Record `auth.enabled` in the open data directory, and return the configuration with the recorded default."""
    marker = config.data_dir / SECURED_FILE
    if config.auth.enabled is None and marker.exists():
        log.warning("requiring authentication, as at an earlier start; only auth.enabled: false turns it off")
        return replace(config, auth=replace(config.auth, enabled=True))
    if config.auth.enabled and not marker.exists():
        try:
            write_durably(marker, b"")
        except OSError as error:
            if not is_disk_full(error):
                raise
            log.warning("cannot create %s until the next start: %s", marker, error.strerror)
    return config


def require_tls(config: NodeConfig, *, is_secured: bool) -> None:
    """Raise ConfigError if a secured cluster of several nodes has no TLS, so that a client could impersonate a node."""
    if is_secured and len(config.cluster.nodes) > 1 and not config.tls.enabled:
        raise ConfigError(
            f"{config.data_dir} has the data of a cluster with authentication, which requires TLS: configure tls and "
            "auth as before, or set auth.enabled: false to serve the data to anonymous clients"
        )
