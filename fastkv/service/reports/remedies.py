"""What an operator should do about each kind of problem that a node reports. docs/failures.md has the details."""

from enum import StrEnum

from fastkv.node.replication import snapshot_attempts


class Remedy(StrEnum):
    """The next step. Backticks mark commands and settings."""

    STATE = "Keep a copy of the data directory. Find the diverged node with `fastkv inspect data`, and replace it."
    MEMBERSHIP = "Compare `fastkv member list` with the node's ID and data directory. If its disk was lost, replace it."
    OTHER_CLUSTER = "Give all clients one of the clusters. Save the other's data before you empty any of its nodes."
    TLS = "Renew the certificate, or correct `tls.ca`. The node reloads both without a restart."
    PEER = "Stop no other node. Check that the peer runs, and that its address in `fastkv member list` is reachable."
    READINESS = "Stop no other node. Run `fastkv inspect status`, and check this node's network, disk and CPU."
    SHARD = "Run `fastkv shard status`. Restart the shard's nodes, or finish or cancel the split."
    SITE = "Keep this node's data, which may have the only copy of some writes. `fastkv site status` says what to do."
    DISK = "Delete keys and run `fastkv defrag`, or enlarge the disk. Never delete files in the data directory."
    SNAPSHOT = "Check this node's free disk space, and its network. It retries by itself."
    REPEATED_SNAPSHOT = f"{snapshot_attempts.REMEDY}."
    ARCHIVE = "Make the archive's directory writable, or free space there, before the log fills this node's disk."
    POSTGRES = "Start PostgreSQL, or correct `storage.postgres`. The node reconnects by itself."
    QUOTA = "`fastkv inspect usage` shows what fills it. If it is a cache, give it an eviction policy."
    CLOCK = "Synchronize the clocks of all nodes. The cluster then corrects its time, and TTLs keep their durations."
    DATABASES = "Raise `limits.databases` on every node, and restart them one at a time."
    CONNECTIONS = "Restart the application that leaks connections, or give it a smaller pool."
