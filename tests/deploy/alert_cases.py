"""Test cases for each alert. Series use promtool's notation, with samples one minute apart."""

from typing import NamedTuple


class Fires(NamedTuple):
    """A case in which the alert fires at time `at`, with exactly these labels (besides `job`) and summaries."""

    at: str
    series: dict[str, str]
    summaries: dict[str, str]
    """The expected summaries, by label set in braces."""
    job: str = "fastkv"


class Quiet(NamedTuple):
    """A case in which the alert does not fire at time `at`."""

    at: str
    series: dict[str, str]


def on(name: str, instance: str = "", **labels: str) -> str:
    """Return the name of a series of the job `fastkv`."""
    known = {"job": "fastkv", **({"instance": instance} if instance else {}), **labels}
    return name + "{" + ",".join(f'{key}="{value}"' for key, value in known.items()) + "}"


def up(*values: str) -> dict[str, str]:
    return {on("up", f"n{number + 1}"): value for number, value in enumerate(values)}


def leaders(*values: str) -> dict[str, str]:
    return {on("fastkv_server_is_leader", f"n{number + 1}"): value for number, value in enumerate(values)}


def disk(free: str, size: str = "100+0x200") -> dict[str, str]:
    return {on("fastkv_disk_free_bytes", "n1"): free, on("fastkv_disk_bytes", "n1"): size}


def quota(live: str, limit: str = "100+0x30", evictable: str = "0+0x30", db: str = "") -> dict[str, str]:
    """Return the series of a database's quota, or of the cluster's, on two nodes. Only database 1 has a policy."""
    prefix, labels = ("fastkv_database", {"db": db}) if db else ("fastkv", {})
    series = {}
    for node in ("n1", "n2"):
        series[on(f"{prefix}_live_bytes", node, **labels)] = live
        series[on(f"{prefix}_quota_bytes", node, **labels)] = limit
        series[on("fastkv_database_evictable_bytes", node, db="0")] = "0+0x30"
        series[on("fastkv_database_evictable_bytes", node, db="1")] = evictable
    return series


NEVER = -1_800_000_000
"""The timestamp 0, relative to today. promtool's clock starts at 0, so earlier times are negative."""


def backups(*times: str, slots: str = "8192+0x40 _x15 8192+0x14") -> dict[str, str]:
    """Return the time of the last backup on each node of a shard."""
    series = {on("fastkv_last_backup_timestamp_seconds", f"n{i + 1}"): values for i, values in enumerate(times)}
    return series | {on("fastkv_shard_slots", "n1"): slots}


def syncs(fast: str, slow: str) -> dict[str, str]:
    bucket = "fastkv_wal_fsync_duration_seconds_bucket"
    return {
        on(bucket, "n1", le="0.01"): fast,
        on(bucket, "n1", le="0.25"): slow,
        on(bucket, "n1", le="+Inf"): slow,
    }


def stalls(short: str, total: str) -> dict[str, str]:
    name = "fastkv_event_loop_stall_seconds"
    return {on(f"{name}_bucket", "n1", le="0.25"): short, on(f"{name}_count", "n1"): total}


def writes(total: str, failed: str, node: str = "n1") -> dict[str, str]:
    return {on("fastkv_writes_total", node): total, on("fastkv_writes_failed_total", node): failed}


HEAD = "{instance=n1}"
WRONG_CLOCK = "The cluster's time on n1 differs from that node's clock, or from Prometheus'"
CASES: dict[str, list[Fires | Quiet]] = {
    "FastkvNodeDown": [
        Fires("5m", up("1+0x9", "1 1 0+0x9", "1+0x9"), {"{instance=n2}": "n2 of fastkv is down"}),
        Quiet("5m", up("1+0x9", "1 0 1 0 1 0 1 1 1", "1+0x9")),
        Quiet("5m", {'up{job="other",instance="n1"}': "0+0x9"}),
        # Down for longer than Prometheus' lookback, in a job with another name that also has an unrelated target.
        Fires(
            "1h",
            {
                'up{job="kvstore",instance="n1"}': "1 1 0+0x60",
                'fastkv_server_has_leader{job="kvstore",instance="n1"}': "1 1 stale",
                'up{job="kvstore",instance="n2"}': "0+0x60",
            },
            {"{instance=n1}": "n1 of kvstore is down"},
            job="kvstore",
        ),
    ],
    "FastkvNoLeader": [
        Quiet("4m", leaders("0+0x9") | {
            on("fastkv_server_has_leader", "n1"): "1+0x9", on("fastkv_site_lag_seconds", "n1", site="a"): "0+0x9",
        }),
        Fires("5m", {**up("1+0x9", "1+0x9"), **leaders("0+0x9", "0+0x9")}, {"{}": "fastkv has no leader"}),
        Fires("5m", up("0+0x9", "0+0x9"), {"{}": "fastkv has no leader"}),
        Fires(
            "1h",
            {
                'up{job="kvstore",instance="n1"}': "1 0+0x60",
                'fastkv_server_is_leader{job="kvstore",instance="n1"}': "1 stale",
                'fastkv_server_has_leader{job="kvstore",instance="n1"}': "1 stale",
            },
            {"{}": "kvstore has no leader"},
            job="kvstore",
        ),
        Quiet("5m", {**up("1+0x9", "0+0x9"), **leaders("1+0x9")}),
        Quiet("5m", {**up("1+0x9", "1+0x9"), **leaders("0 0 0 0 0 1 1 1 1", "1 1 1 1 0 0 0 0 0")}),
    ],
    "FastkvNodeWithoutLeader": [
        Fires(
            "5m",
            {on("fastkv_server_has_leader", "n1"): "0+0x9", on("fastkv_server_has_leader", "n2"): "1+0x9"},
            {HEAD: "n1 of fastkv has no leader"},
        ),
        Quiet("5m", {on("fastkv_server_has_leader", "n1"): "1 1 1 0 1 0 1 1"}),
    ],
    "FastkvNodeNotReady": [
        Fires(
            "15m",
            {on("fastkv_server_ready", "n1"): "0+0x20", on("fastkv_server_has_leader", "n1"): "1+0x20"},
            {HEAD: "n1 of fastkv has a leader, but is not ready"},
        ),
        Quiet("15m", {on("fastkv_server_ready", "n1"): "0+0x20", on("fastkv_server_has_leader", "n1"): "0+0x20"}),
        Quiet("5m", {on("fastkv_server_ready", "n1"): "0+0x20", on("fastkv_server_has_leader", "n1"): "1+0x20"}),
    ],
    "FastkvOneWayLink": [
        Fires(
            "5m",
            {on("fastkv_peer_link_one_way", "n1", peer="node-2"): "1+0x9"},
            {"{instance=n1,peer=node-2}": "n1 of fastkv cannot send to node-2"},
        ),
        Quiet("5m", {on("fastkv_peer_link_one_way", "n1", peer="node-2"): "0 0 0 1 0 1 0"}),
    ],
    "FastkvTwoLeaders": [
        Fires("5m", leaders("1+0x9", "1+0x9", "0+0x9"), {"{}": "fastkv has 2 nodes that claim to be the leader"}),
        Quiet("5m", leaders("1+0x9", "0 0 0 0 1 0 0 0", "0+0x9")),
        Quiet("5m", {**leaders("1+0x9"), 'fastkv_server_is_leader{job="another fastkv",instance="n1"}': "1+0x9"}),
    ],
    "FastkvLeaderFlapping": [
        Fires(
            "20m",
            {on("fastkv_server_leader_changes_total", "n1"): "1+1x30"},
            {"{}": "fastkv has changed its leader 15 times in 15 minutes"},
        ),
        Quiet("20m", {on("fastkv_server_leader_changes_total", "n1"): "1 1 1 2 2 2 2 3 3 3 3 3 4 4 4 4 4 4 4 4 4"}),
    ],
    "FastkvEventLoopStalls": [
        Fires("15m", stalls("0+9x30", "0+10x30"), {HEAD: "The event loop of n1 often stalls for more than 250 ms"}),
        Quiet("15m", stalls("0+10x30", "0+10x30")),
    ],
    "FastkvSlowFsync": [
        Fires(
            "15m",
            syncs("0+90x30", "0+100x30"),
            {HEAD: "The disk of n1 is slow: p99 fsync latency is 226ms"},
        ),
        Quiet("15m", syncs("0+100x30", "0+100x30")),
    ],
    "FastkvDiskTooSlow": [
        Fires(
            "15m",
            {**syncs("0+90x30", "0+100x30"), on("fastkv_raft_election_timeout_seconds", "n1"): "0.1+0x30"},
            {HEAD: "p99 fsync latency on n1 is 226ms, above the election timeout"},
        ),
        Quiet("15m", {**syncs("0+90x30", "0+100x30"), on("fastkv_raft_election_timeout_seconds", "n1"): "1+0x30"}),
    ],
    "FastkvSlowPeer": [
        Fires(
            "5m",
            {on("fastkv_peer_round_trip_seconds", "n1", peer="n2"): "0.5+0x9",
             on("fastkv_peer_round_trip_seconds", "n1", peer="n3"): "0.001+0x9"},
            {"{instance=n1,peer=n2}": "Round trips from n1 to n2 take 500ms"},
        ),
        Quiet("5m", {on("fastkv_peer_round_trip_seconds", "n1", peer="n2"): "0.01 0.9 0.01 0.9 0.01 0.01 0.01"}),
    ],
    "FastkvRepeatedSnapshots": [
        Fires(
            "5m",
            {on("fastkv_snapshot_attempts", "n1"): "1 2 3+0x9"},
            {"{instance=n1}": "n1 of fastkv has begun 3 snapshots without catching up"},
        ),
        Quiet("5m", {on("fastkv_snapshot_attempts", "n1"): "1+0x9"}),
    ],
    "FastkvFollowerLags": [
        Fires(
            "5m",
            {on("fastkv_raft_commit_index", "n1"): "50000+0x9", on("fastkv_raft_commit_index", "n2"): "20000+0x9",
             on("fastkv_raft_applied_index", "n1"): "50000+0x9", on("fastkv_raft_applied_index", "n2"): "20000+0x9"},
            {"{instance=n2}": "n2 is 30000 entries behind fastkv"},
        ),
        Quiet(
            "5m",
            {on("fastkv_raft_commit_index", "n1"): "50000+5000x9",
             on("fastkv_raft_applied_index", "n1"): "50000+5000x9",
             on("fastkv_raft_applied_index", "n2"): "45000+5000x9"},
        ),
    ],
    "FastkvDiskFilling": [
        Fires("20m", disk("10+0x200"), {HEAD: "The disk of n1 is filling up: 10% free"}),
        Fires("80m", disk("100-0.75x200"), {HEAD: "The disk of n1 is filling up: 40% free"}),
        Quiet("80m", disk("100-0.1x200")),
        Quiet("80m", disk("100-0.5x200")),      # filling fast, but plenty is left
    ],
    "FastkvDiskFull": [
        Fires("5m", disk("2+0x9"), {HEAD: "n1 refuses writes, or is about to"}),
        Fires("5m", {on("fastkv_server_refuses_writes", "n1"): "1+0x9"}, {HEAD: "n1 refuses writes, or is about to"}),
        Quiet("5m", {**disk("5+0x9"), on("fastkv_server_refuses_writes", "n1"): "0 1 0 1 0 0 0"}),
    ],
    "FastkvQuotaFilling": [
        Fires("20m", quota("95+0x30", db="1"), {"{db=1}": "Database 1 of fastkv uses 95% of its quota"}),
        Fires(
            "20m",
            quota("95+0x30", evictable="50+0x30", db="0"),     # another database is the cache
            {"{db=0}": "Database 0 of fastkv uses 95% of its quota"},
        ),
        Fires("20m", quota("95+0x30"), {"{}": "fastkv uses 95% of its quota"}),
        Fires("20m", quota("100+0x30", evictable="5+0x30"), {"{}": "fastkv uses 95% of its quota"}),
        Quiet("20m", quota("80+0x30", db="1")),
        Quiet("20m", quota("95+0x30", limit="0+0x30", db="1")),
        Quiet("20m", quota("95+0x30", limit="0+0x30")),
        Quiet("20m", quota("100+0x30", evictable="100+0x30", db="1")),
        Quiet("20m", quota("100+0x30", evictable="50+0x30")),
    ],
    "FastkvQuotaReached": [
        Fires(
            "5m",
            {on("fastkv_quotas_reached", "n1"): "1+0x9", on("fastkv_quotas_reached", "n2"): "1+0x9"},
            {"{}": "fastkv has reached a quota"},
        ),
        Quiet("5m", {on("fastkv_quotas_reached", "n1"): "0 1 0 1 0 0 0"}),
        Quiet("5m", {**quota("100+0x30", evictable="50+0x30", db="1"), on("fastkv_quotas_reached", "n1"): "0+0x9"}),
    ],
    "FastkvWritesFail": [
        Fires("20m", writes("0+100x30", "0+5x30"), {"{}": "5% of the writes to fastkv fail"}),
        Fires("20m", writes("0+5x30", "0+5x30"), {"{}": "100% of the writes to fastkv fail"}),
        Quiet("20m", writes("0+1000x30", "0+5x30")),
        Quiet("20m", writes("0+5x30", "0+5x30") | writes("0+995x30", "0+0x30", "n2")),      # of the whole cluster
        Quiet("20m", writes("0+0x30", "0+0x30")),
    ],
    "FastkvStateDiffers": [
        Fires(
            "5m",
            {on("fastkv_state_alarm", "n1"): "0 0 1 1 1 1 1", on("fastkv_state_alarm", "n2"): "0+0x9"},
            {HEAD: "The state of n1 has diverged or is corrupt"},
        ),
        Quiet("5m", {on("fastkv_state_alarm", "n1"): "0+0x9"}),
    ],
    "FastkvStoreWasCorrupt": [
        Fires(
            "5m",
            {on("fastkv_store_last_corruption_timestamp_seconds", "n1"): "0 0 100+0x9"},
            {HEAD: "The store of n1 was corrupt within the last day"},
        ),
        Quiet("5m", {on("fastkv_store_last_corruption_timestamp_seconds", "n1"): "0+0x9"}),
        Quiet("25h", {on("fastkv_store_last_corruption_timestamp_seconds", "n1"): "100+0x1600"}),
    ],
    "FastkvWatchesMissChanges": [
        Fires(
            "5m",
            {on("fastkv_requests_total", "n1", op="watch", code="COMPACTED"): "0 0 1+0x9"},
            {"{}": "Watchers of fastkv requested compacted revisions"},
        ),
        Quiet(
            "5m",
            {
                on("fastkv_requests_total", "n1", op="watch", code="COMPACTED"): "3+0x9",
                on("fastkv_requests_total", "n1", op="get", code="COMPACTED"): "0+1x9",
            },
        ),
    ],
    "FastkvPostgresAway": [
        Fires("4m", {on("fastkv_store_away", "n1"): "1+0x9"}, {HEAD: "n1 of fastkv cannot write to PostgreSQL"}),
        Quiet("4m", {on("fastkv_store_away", "n1"): "1 1 0+0x9"}),
    ],
    "FastkvClockIsWrong": [
        Fires("6m", {on("fastkv_clock_skew_seconds", "n1"): "-32400+0x9"}, {HEAD: WRONG_CLOCK}),
        Fires("6m", {on("fastkv_cluster_time_seconds", "n1"): "32400+60x9"}, {HEAD: WRONG_CLOCK}),
        Quiet("6m", {on("fastkv_clock_skew_seconds", "n1"): "32400 32400 0+0x9"}),
        Quiet("6m", {on("fastkv_cluster_time_seconds", "n1"): "1+60x9"}),
    ],
    "FastkvCertificateExpires": [
        Fires(
            "15m",
            {on("fastkv_certificate_expiry_timestamp_seconds", "n1"): "864000+0x19"},
            {HEAD: "The certificate of n1 expires in less than two weeks"},
        ),
        Quiet("15m", {on("fastkv_certificate_expiry_timestamp_seconds", "n1"): "8640000+0x19"}),
        Quiet("15m", {on("fastkv_certificate_expiry_timestamp_seconds", "n1"): "0+0x19"}),
    ],
    "FastkvConnectionLimitReached": [
        Fires(
            "5m",
            {on("fastkv_connections_available", "n1", api="http"): "0+0x9"},
            {"{instance=n1,api=http}": "n1 refuses new http clients"},
        ),
        Quiet("5m", {on("fastkv_connections_available", "n1", api="http"): "1+0x9"}),
    ],
    "FastkvFewFilesLeft": [
        Fires(
            "9m",
            {on("fastkv_process_open_fds", "n1"): "900+0x9", on("fastkv_process_max_fds", "n1"): "1000+0x9"},
            {HEAD: "n1 uses 90% of its file descriptor limit"},
        ),
        Quiet("9m", {on("fastkv_process_open_fds", "n1"): "700+0x9", on("fastkv_process_max_fds", "n1"): "1000+0x9"}),
    ],
    "FastkvSiteLagging": [
        Fires(
            "4m", {on("fastkv_site_lag_seconds", "n1", site="b"): "0+60x9"},
            {"{site=b}": "Site b of fastkv lags by more than 30 seconds"},
        ),
        Quiet("4m", {on("fastkv_site_lag_seconds", f"n{n}", site="b"): f"0+{60 * n}x9" for n in range(2)}),
    ],
    "FastkvSiteSuperseded": [
        Fires(
            "4m", {on("fastkv_site_superseded", "n1"): "1+0x9"},
            {HEAD: "n1 serves nothing, because another site was promoted"},
        ),
        Quiet("4m", {on("fastkv_site_superseded", "n1"): "0 0 0 0 1 0"}),
    ],
    "FastkvTwoClusters": [
        Fires(
            "4m", {on("fastkv_other_cluster_nodes", "n1"): "0 0 0 1+0x6"},
            {HEAD: "n1 has met another cluster with the same name"},
        ),
        Quiet("4m", {on("fastkv_other_cluster_nodes", "n1"): "0+0x9"}),
    ],
    "FastkvShardUnreachable": [
        Fires("4m", {on("fastkv_shards_unreachable", "n1"): "1+0x9"}, {HEAD: "n1 cannot reach another shard"}),
        Quiet("4m", {on("fastkv_shards_unreachable", "n1"): "0 0 0 0 1 0"}),
    ],
    "FastkvShardConflict": [
        Fires("4m", {on("fastkv_shard_conflicts", "n1"): "1+0x9"}, {HEAD: "n1 knows two shards with the same slots"}),
        Quiet("4m", {on("fastkv_shard_conflicts", "n1"): "0 0 0 0 1 0"}),
    ],
    "FastkvShardUsersOutdated": [
        Fires("4m", {on("fastkv_shard_users_outdated", "n1"): "1+0x9"}, {HEAD: "n1 has outdated users and roles"}),
        Quiet("4m", {on("fastkv_shard_users_outdated", "n1"): "0 0 0 0 1 0"}),
    ],
    "FastkvShardBackupMissing": [
        Fires("70m", backups(f"{NEVER}+0x70", f"{NEVER}+0x70"), {"{}": "fastkv has no recent backup"}),
        Fires("70m", backups("-94000+0x40 _x15 -94000+0x14"), {"{}": "fastkv has no recent backup"}),     # a restart
        Fires("70m", backups("-94000+0x70", "99000000+0x70"), {"{}": "fastkv has no recent backup"}),     # a clock
        Quiet("70m", backups("-86400+0x70", "99000000+0x70")),
        Quiet("70m", backups(f"{NEVER}+0x70", "-86400+0x70")),
        Quiet("70m", backups(f"{NEVER}+0x70", f"{NEVER}+0x64 3900+0x5")),
        Quiet("70m", backups(f"{NEVER}+0x70", slots="0+0x70")),
        Quiet("70m", backups(f"{NEVER}+0x70", slots="0+0x40 8192+0x29")),      # a new shard has an hour
    ],
    "FastkvSplitStalled": [
        Fires("4m", {on("fastkv_shard_split_stalled", "n1"): "1+0x9"}, {HEAD: "n1 cannot continue its split"}),
        Quiet("4m", {on("fastkv_shard_split_stalled", "n1"): "0 0 0 0 1 0"}),
    ],
}
