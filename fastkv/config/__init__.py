"""Node configuration: the settings, and how they are loaded.

* `settings`: all settings as frozen dataclasses, with units, defaults and bounds;
* `fields`: helpers that declare a setting;
* `parsers`: parses numbers, sizes, durations and paths;
* `yaml_source`: a YAML tree with line numbers;
* `loader`: combines the file, the environment and flags into a `NodeConfig`;
* `validation`: checks that involve several settings;
* `postgres`: detects passwords in PostgreSQL settings.

Throughout fastkv, user-facing options are named `…Settings`, and `NodeConfig` is the whole document. Values that a
component receives in its own units, such as ticks, are named `…Parameters`, and are computed from the settings when the
node is built.

This package is a leaf: from fastkv it imports only `errors`, `redaction` and `version`.
"""

from fastkv.config.fields import OFF
from fastkv.config.loader import (
    ENVIRONMENT,
    NODE_ID,
    NODE_ID_ALLOWED,
    config_path,
    data_dir_override,
    load_config,
    load_file,
    load_with_origins,
)
from fastkv.config.settings import (
    BackupSettings,
    ClusterSettings,
    HostPort,
    Limits,
    LoggingSettings,
    NodeAddress,
    NodeConfig,
    PostgresSettings,
    RaftSettings,
    SecuritySettings,
    ServerSettings,
    StorageSettings,
    TlsSettings,
    parse_host_port,
)
from fastkv.config.validation import Origins, bind_addresses, is_loopback

__all__ = [
    "ENVIRONMENT",
    "NODE_ID",
    "NODE_ID_ALLOWED",
    "OFF",
    "BackupSettings",
    "ClusterSettings",
    "HostPort",
    "Limits",
    "LoggingSettings",
    "NodeAddress",
    "NodeConfig",
    "Origins",
    "PostgresSettings",
    "RaftSettings",
    "SecuritySettings",
    "ServerSettings",
    "StorageSettings",
    "TlsSettings",
    "bind_addresses",
    "config_path",
    "data_dir_override",
    "is_loopback",
    "load_config",
    "load_file",
    "load_with_origins",
    "parse_host_port",
]
