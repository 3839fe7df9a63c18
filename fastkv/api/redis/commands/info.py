"""The INFO command: node statistics under their Redis names. Fields that do not apply are omitted."""

import os
import resource
import time
from collections import Counter
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Protocol

from fastkv._core.redis.connection.client_state import ClientState
from fastkv._core.redis.declarations.command_spec import Spec
from fastkv._core.state.capacity.quotas import CLUSTER, POLICY_NAMES
from fastkv.api.redis.client_info import ClientInfo
from fastkv.api.redis.command_table import Command
from fastkv.api.redis.commands.arguments import select_known
from fastkv.api.redis.commands.replication import master_info, replication_info, sentinel_info
from fastkv.api.redis.messaging.pubsub_registry import CHANNEL, PATTERN, SHARD_CHANNEL
from fastkv.api.redis.replies import Reply, VerbatimString
from fastkv.api.redis.session import ClientRegistry, Session
from fastkv.service.maintenance import describe_quotas
from fastkv.service.node_service import NodeService
from fastkv.service.reports.request_metrics import REDIS_ROWS
from fastkv.version import REDIS_VERSION, __version__

Fields = Mapping[str, object]

EVERYTHING = frozenset({b"all", b"everything"})
NOT_BY_DEFAULT = frozenset({"Commandstats", "Latencystats"})
REPLICATED = frozenset({"Memory", "Space", "Keyspace"})
"""The sections that describe the data."""
PERCENTILES = (50, 99, 99.9)
DENIAL_FIELDS = {"auth": "auth", "command": "cmd", "key": "key", "channel": "channel"}
REJECTIONS = frozenset({"OVERLOADED", "PERMISSION_DENIED", "UNAUTHENTICATED", "NO_LEADER", "NO_SPACE"})
"""The codes of commands that were refused, and have not failed by themselves."""


class Viewer(Protocol):
    """A session, or a script."""

    clients: ClientRegistry
    service: NodeService
    info: ClientInfo
    state: ClientState


def _server(viewer: Viewer) -> Fields:
    uptime_s = int(time.monotonic() - viewer.clients.started_at)
    system, slots = os.uname(), viewer.service.local_shard.slots
    return {
        "redis_version": REDIS_VERSION,
        "redis_mode": viewer.info.server_mode,
        "fastkv_version": __version__,
        "fastkv_node": viewer.service.config.node_id,
        "fastkv_cluster": viewer.service.config.cluster.name,
        "fastkv_partial": int(slots is not None and slots.is_partial),
        "os": f"{system.sysname} {system.release} {system.machine}",
        "arch_bits": 64,
        "process_id": os.getpid(),
        "run_id": viewer.clients.run_id,
        "tcp_port": viewer.info.local_port,
        "server_time_usec": time.time_ns() // 1000,
        "uptime_in_seconds": uptime_s,
        "uptime_in_days": uptime_s // 86400,
    }


def _clients(viewer: Viewer) -> Fields:
    sessions = viewer.clients.sessions.values()
    watched = [len(each.watched.revisions) for each in sessions if each.watched.revisions]
    return {
        "connected_clients": len(sessions),
        "maxclients": viewer.service.config.limits.connections,
        "blocked_clients": sum(each.is_waiting for each in sessions),
        "pubsub_clients": sum(1 for each in sessions if each.subscriber.count),
        "watching_clients": len(watched),
        "total_watched_keys": sum(watched),
        "tracking_clients": len(viewer.clients.invalidations.trackers),
        "paused_actions": viewer.clients.pause.mode.name.lower(),
        "paused_timeout_milliseconds": viewer.clients.pause.left_ms,
    }


def memory_settings(viewer: Viewer) -> tuple[int, str]:
    """Return `maxmemory` and its policy: those of the selected database, with the cluster's quota if it has none."""
    quotas, unset = viewer.service.status().quotas, (0, POLICY_NAMES[0])
    nbytes, policy = quotas.get(viewer.state.db, unset)
    return nbytes or quotas.get(CLUSTER, unset)[0], policy


def _memory(viewer: Viewer) -> Fields:
    """Report the memory of the whole process. With a quota, `used_memory` is what counts towards it, as in Redis."""
    node, (limit, policy) = viewer.service.status(), memory_settings(viewer)
    live = sum(node.live_bytes.values())
    with open("/proc/self/statm", "rb") as file:
        used = int(file.read().split()[1]) * os.sysconf("SC_PAGE_SIZE")
    peak = max(used, resource.getrusage(resource.RUSAGE_SELF).ru_maxrss * 1024)
    db = viewer.state.db
    counted = node.live_bytes.get(db, 0) if node.quotas.get(db, (0, ""))[0] else live if limit else used
    return {
        "used_memory": counted,
        "used_memory_human": _human(counted),
        "used_memory_dataset": live,
        "used_memory_rss": used,
        "used_memory_rss_human": _human(used),
        "used_memory_peak": peak,
        "used_memory_peak_human": _human(peak),
        "total_system_memory": os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE"),
        "maxmemory": limit,
        "maxmemory_human": _human(limit) if limit else "0B",
        "maxmemory_policy": policy,
        "mem_fragmentation_ratio": f"{used / max(counted, 1):.2f}",     # by Redis' definition
        "used_memory_scripts_eval": viewer.service.scripts.nbytes,
        "number_of_cached_scripts": len(viewer.service.scripts),
    }


def _human(nbytes: int) -> str:
    size, units = float(nbytes), "BKMGT"
    while size >= 1024 and len(units) > 1:
        size, units = size / 1024, units[1:]
    return f"{size:.2f}{units[0]}"


def _persistence(viewer: Viewer) -> Fields:
    """Report AOF as on: a write is on a majority of disks before its reply. Clients wait while `loading` is 1."""
    node = viewer.service.status()
    return {
        "loading": int(not node.leader or bool(node.alarm or node.refusal)),       # a full disk still serves reads
        "async_loading": 0,
        "rdb_changes_since_last_save": 0,
        "rdb_bgsave_in_progress": 0,
        "rdb_saves": 0,
        "aof_enabled": 1,
        "aof_current_size": node.log_bytes,
        "aof_rewrite_in_progress": 0,
        "aof_rewrite_scheduled": 0,
        "aof_last_write_status": "err" if node.disk_problem else "ok",
    }


def counters(viewer: Viewer) -> dict[tuple[str, str], int]:
    """Return what CONFIG RESETSTAT resets, counted since the node started, by field and by the part of its value."""
    node, clients, activity = viewer.service.status(), viewer.clients, viewer.service.activity
    latencies, outcomes = clients.stats.latencies(), clients.stats.outcomes()
    plain = {
        "total_connections_received": clients.total_connections,
        "total_commands_processed": sum(count for (name, _), count in outcomes.items() if name in latencies),
        "total_net_input_bytes": activity.input_bytes,
        "total_net_output_bytes": activity.output_bytes,
        "rejected_connections": clients.rejected_connections,
        "expired_keys": node.keys_expired,
        "evicted_keys": sum(node.keys_evicted.values()),
        "evicted_scripts": viewer.service.scripts.evicted,
        "keyspace_hits": activity.hits,
        "keyspace_misses": activity.misses,
        "total_error_replies": sum(activity.errors.values()),
        "client_output_buffer_limit_disconnections": clients.channels.slow_subscribers,
        **{f"acl_access_denied_{name}": clients.denials.totals[reason] for reason, name in DENIAL_FIELDS.items()},
    }
    found = Counter({(name, ""): count for name, count in plain.items()})
    found.update({(f"errorstat_{code.decode()}", "count"): count for code, count in activity.errors.items()})
    for name, each in latencies.items():
        found[f"cmdstat_{name}", "usec"] = round(1e6 * each.total)
    for (name, code), count in sorted(outcomes.items()):
        if name in latencies:
            found[f"cmdstat_{name}", "calls"] += count
        if code != "OK":
            found[f"cmdstat_{name}", "rejected" if code in REJECTIONS else "failed"] += count
    for row, (calls, failures) in enumerate(zip(activity.script_calls, activity.script_failures, strict=True)):
        if calls:
            field = f"cmdstat_{REDIS_ROWS[row]}"
            found.update({(field, "calls"): calls, (field, "failed"): failures})
            found["total_commands_processed", ""] += calls
    return found


def _since_reset(viewer: Viewer) -> Counter[tuple[str, str]]:
    found = Counter(counters(viewer))
    found.subtract(viewer.clients.stats_at_reset)
    return found


def _stats(viewer: Viewer) -> Fields:
    clients = viewer.clients
    return {
        **{name: count for (name, part), count in _since_reset(viewer).items() if not part},
        "instantaneous_ops_per_sec": clients.stats.rate(),
        "pubsub_channels": clients.channels.name_count(CHANNEL),
        "pubsub_patterns": clients.channels.name_count(PATTERN),
        "pubsubshard_channels": clients.channels.name_count(SHARD_CHANNEL),
        "tracking_total_keys": len(clients.invalidations.readers),
        "tracking_total_items": clients.invalidations.reader_count,
        "tracking_total_prefixes": clients.invalidations.prefix_count,
    }


def _command_stats(viewer: Viewer) -> Fields:
    counts = _since_reset(viewer)
    return {
        name: f"calls={calls},usec={counts[name, 'usec']},usec_per_call={counts[name, 'usec'] / calls:.2f},"
        f"rejected_calls={counts[name, 'rejected']},failed_calls={counts[name, 'failed']}"
        for (name, part), calls in counts.items()
        if part == "calls" and calls
    }


def _latency_stats(viewer: Viewer) -> Fields:
    return {
        f"latency_percentiles_usec_{name}": ",".join(f"p{p}={1e6 * times.percentile(p):.3f}" for p in PERCENTILES)
        for name, times in viewer.clients.stats.recent_latencies().items()
    }


def _error_stats(viewer: Viewer) -> Fields:
    return {name: f"count={n}" for (name, part), n in _since_reset(viewer).items() if part == "count" and n}


def _cpu(viewer: Viewer) -> Fields:
    scopes = {"": resource.RUSAGE_SELF, "_children": resource.RUSAGE_CHILDREN, "_main_thread": resource.RUSAGE_THREAD}
    fields: dict[str, str] = {}
    for suffix, scope in scopes.items():
        used = resource.getrusage(scope)
        fields |= {f"used_cpu_sys{suffix}": f"{used.ru_stime:.6f}", f"used_cpu_user{suffix}": f"{used.ru_utime:.6f}"}
    return fields


def _cluster(viewer: Viewer) -> Fields:
    return {"cluster_enabled": int(viewer.info.on_cluster_port)}


def _space(viewer: Viewer) -> Fields:
    """Report what Redis has no field for. Clients parse the lines of Keyspace strictly, so these are separate."""
    node = viewer.service.status()
    described = describe_quotas(node)
    scopes = {"cluster": described["cluster"], **{f"db{db}": one for db, one in described["databases"].items()}}
    fields: dict[str, object] = {"disk_full": int(bool(node.disk_problem)), "garbage_bytes": node.garbage_bytes}
    for scope, one in scopes.items():
        pairs = (f"{name}={value if isinstance(value, str) else int(value or 0)}" for name, value in one.items())
        fields[f"space_{scope}"] = ",".join(pairs)
    return fields


def _keyspace(viewer: Viewer) -> Fields:
    node = viewer.service.status()
    return {
        f"db{db}": f"keys={keys},expires={node.keys_expiring_by_db.get(db, 0)},avg_ttl=0"
        for db, keys in sorted(node.databases.items())
        if keys
    }


SECTIONS: Mapping[str, Callable[[Viewer], Fields]] = {
    "Server": _server,
    "Clients": _clients,
    "Memory": _memory,
    "Persistence": _persistence,
    "Stats": _stats,
    "Replication": lambda viewer: master_info(viewer.service.applied_index),
    "CPU": _cpu,
    "Modules": lambda viewer: {},
    "Commandstats": _command_stats,
    "Errorstats": _error_stats,
    "Latencystats": _latency_stats,
    "Cluster": _cluster,
    "Space": _space,
    "Keyspace": _keyspace,
}
"""As a script sees them. A connection has its own Replication, and may have Sentinel."""
ARGUMENTS = frozenset({b"default", b"sentinel", *EVERYTHING, *(name.lower().encode() for name in SECTIONS)})


async def info(session: Session, arguments: Sequence[bytes]) -> Reply:
    """INFO [section …]."""
    requested = await select_known(arguments, ARGUMENTS) if arguments else [b"default"]
    # Nchan asks for all sections, and spins for ever if it finds `role:master` inside a line.
    shows_write_role = b"all" not in requested
    sections = {**SECTIONS, "Replication": lambda _: replication_info(session, shows_write_role=shows_write_role)}
    if session.info.on_sentinel_port:
        sections["Sentinel"] = lambda _: sentinel_info(session)
    elif any(_is_selected(name, requested) for name in REPLICATED):
        await session.service.catch_up.wait()
    return report(session, requested, sections)


def report(
    viewer: Viewer, requested: Collection[bytes], sections: Mapping[str, Callable[[Viewer], Fields]] = SECTIONS
) -> Reply:
    """Return the sections that these arguments of INFO select. They must be in lower case."""
    shown = [_section(name, describe(viewer)) for name, describe in sections.items() if _is_selected(name, requested)]
    return VerbatimString("\r\n".join(shown).encode())


def _is_selected(name: str, requested: Collection[bytes]) -> bool:
    is_default = b"default" in requested and name not in NOT_BY_DEFAULT
    return is_default or name.lower().encode() in requested or not EVERYTHING.isdisjoint(requested)


def _section(name: str, fields: Fields) -> str:
    return "".join([f"# {name}\r\n", *(f"{field}:{value}\r\n" for field, value in fields.items())])


COMMANDS = (
    Command(
        "info",
        -1,
        Spec(
            flags="loading stale",
            tips="nondeterministic_output request_policy:all_shards response_policy:special",
            categories="dangerous",
        ),
        on_session=info,
    ),
)
