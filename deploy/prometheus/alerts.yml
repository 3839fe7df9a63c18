# Alert rules for fastkv; docs/metrics.md describes the metrics. Use one job per cluster, with any name. Each `runbook`
# annotation is a path in the fastkv repository.
groups:
  - name: fastkv
    rules:
      # `up`, restricted to fastkv nodes. A target counts if its job name contains "fastkv", or once it has exported a
      # fastkv metric. It keeps counting while it is down, because this rule matches its own previous result.
      - record: fastkv:up
        expr: >-
          up{job=~".*fastkv.*"}
          or up and on (job, instance) (fastkv_server_has_leader or fastkv:up)

      - alert: FastkvNodeDown
        expr: fastkv:up == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} is down"
          description: >-
            The node could not be scraped for a minute. The cluster stays available while a majority is up.
            What to do: check that the process is running, and read the end of its log: a node that stops itself logs
            the reason. Restart it, and it catches up automatically. If its disk is lost, follow "Replace a node" in
            docs/operations.md.
          runbook: "docs/failures.md#fastkvnodedown"

      # A Prometheus that scrapes only a passive site sees no leader.
      - alert: FastkvNoLeader
        expr: >-
          sum by (job) (fastkv_server_is_leader) == 0
          unless on (job) (fastkv_server_has_leader == 1 and on (job, instance) fastkv_site_lag_seconds)
          or (count by (job) (fastkv:up == 0) == count by (job) (fastkv:up))
        for: 30s
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has no leader"
          description: >-
            The cluster serves no writes or linearizable reads.
            What to do: count the nodes that are up (up == 1). Without a majority, start the missing nodes or fix the
            network between them. With a majority, check fastkv_peer_round_trip_seconds and
            fastkv_wal_fsync_duration_seconds: raft.election_timeout_ms must be several times larger than both.
          runbook: "docs/failures.md#fastkvnoleader"

      - alert: FastkvNodeWithoutLeader
        expr: fastkv_server_has_leader == 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has no leader"
          description: >-
            This node serves only stale reads.
            What to do: read "problems" in its /health. If the other nodes have a leader, this node is partitioned
            (check the network to their binary protocol ports) or the cluster rejects it (see its log).
          runbook: "docs/failures.md#fastkvnodewithoutleader"

      - alert: FastkvNodeNotReady
        expr: fastkv_server_ready == 0 and fastkv_server_has_leader == 1
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has a leader, but is not ready"
          description: >-
            This node may not count towards a majority, so stopping another node can stop the cluster.
            What to do: read "failed" and "problems" in its /health.
          runbook: "docs/failures.md#fastkvnodenotready"

      - alert: FastkvOneWayLink
        expr: fastkv_peer_link_one_way == 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot send to {{ $labels.peer }}"
          description: >-
            These two nodes cannot form a majority together, so stopping another node can stop the cluster.
            What to do: read "problems" in its /health. Check the peer's address and any firewall between them.
          runbook: "docs/failures.md#fastkvonewaylink"

      - alert: FastkvTwoLeaders
        expr: sum by (job) (fastkv_server_is_leader) > 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has {{ $value }} nodes that claim to be the leader"
          description: >-
            An old leader steps down within an election timeout, so this should not last longer than one scrape.
            What to do: check that the job does not scrape two clusters, then compare fastkv_raft_term. The node with
            the lower term cannot reach a majority and acknowledges no writes: fix its network.
          runbook: "docs/failures.md#fastkvtwoleaders"

      - alert: FastkvLeaderFlapping
        expr: max by (job) (increase(fastkv_server_leader_changes_total[15m])) > 4
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has changed its leader {{ printf \"%.0f\" $value }} times in 15 minutes"
          description: >-
            Each leader change pauses writes for about an election timeout.
            What to do: check the reason in fastkv_server_leaderships_total. Look for a slow network
            (fastkv_peer_round_trip_seconds), a slow disk (fastkv_wal_fsync_duration_seconds) or CPU throttling. If you
            cannot fix the cause, raise raft.election_timeout_ms and raft.heartbeat_timeout_ms on every node.
          runbook: "docs/failures.md#fastkvleaderflapping"

      - alert: FastkvEventLoopStalls
        expr: >-
          increase(fastkv_event_loop_stall_seconds_count[10m])
          - ignoring (le) increase(fastkv_event_loop_stall_seconds_bucket{le="0.25"}[10m]) >= 5
        labels:
          severity: warning
        annotations:
          summary: "The event loop of {{ $labels.instance }} often stalls for more than 250 ms"
          description: >-
            The node serves nothing during a stall, and a leader that stalls for more than 1.5 seconds is replaced.
            What to do: look for CPU throttling, swapping and very large requests. If the node's CPU is saturated,
            spread clients and watchers over all nodes.
          runbook: "docs/failures.md#fastkveventloopstalls"

      - alert: FastkvSlowFsync
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(fastkv_wal_fsync_duration_seconds_bucket[5m])))
          > 0.05
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is slow: p99 fsync latency is {{ $value | humanizeDuration }}"
          description: >-
            Every write waits for an fsync on a majority of the nodes. A leader whose disk stalls transfers leadership.
            What to do: look for other load on the disk (iostat -x 1), and give the data directory a dedicated disk. On
            a cloud disk, check whether its burst credits have run out.
          runbook: "docs/failures.md#fastkvslowfsync"

      - alert: FastkvDiskTooSlow
        expr: >-
          histogram_quantile(0.99, sum by (job, instance, le) (rate(fastkv_wal_fsync_duration_seconds_bucket[5m])))
          > on (job, instance) fastkv_raft_election_timeout_seconds
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "p99 fsync latency on {{ $labels.instance }} is {{ $value | humanizeDuration }}, above the election timeout"
          description: >-
            A vote counts only once it is on disk. With fsyncs slower than raft.election_timeout_ms, elections may fail
            repeatedly, and a leader on this disk transfers leadership.
            What to do: give the data directory a faster or dedicated disk. Otherwise, "fastkv inspect disk" measures
            the disk and recommends values for raft.election_timeout_ms and raft.heartbeat_timeout_ms; set them on every
            node.
          runbook: "docs/failures.md#fastkvdisktooslow"

      - alert: FastkvSlowPeer
        expr: fastkv_peer_round_trip_seconds > 0.25
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "Round trips from {{ $labels.instance }} to {{ $labels.peer }} take {{ $value | humanizeDuration }}"
          description: >-
            The network between the two nodes is slow or lossy, or the peer is overloaded or suspended. Heartbeats are
            delayed just as much.
            What to do: if all nodes report the same peer, check that machine. Otherwise, check the network between the
            two.
          runbook: "docs/failures.md#fastkvslowpeer"

      - alert: FastkvFollowerLags
        expr: >-
          (max by (job) (fastkv_raft_commit_index) - on (job) group_right fastkv_raft_applied_index) > 10000
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} is {{ printf \"%.0f\" $value }} entries behind {{ $labels.job }}"
          description: >-
            Reads on this node are delayed, and it cannot take over if the leader fails.
            What to do: if the lag is shrinking, wait: the node is catching up after an outage (see
            fastkv_snapshot_received_bytes_total). Otherwise, its disk or CPU cannot keep up with the writes, or the
            other nodes cannot reach it.
          runbook: "docs/failures.md#fastkvfollowerlags"

      - alert: FastkvRepeatedSnapshots
        expr: fastkv_snapshot_attempts > 1
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} has begun {{ $value }} snapshots without catching up"
          description: >-
            The node does not count towards a majority, and may never catch up under this load.
            What to do: read the cause in its /health. Slow the writes down until it has caught up, and check its
            network and disk. If that recurs, raise raft.snapshot_log_bytes and free disk space on all nodes.
          runbook: "docs/failures.md#fastkvrepeatedsnapshots"

      - alert: FastkvDiskFilling
        expr: >-
          fastkv_disk_free_bytes / fastkv_disk_bytes < 0.15
          or (fastkv_disk_free_bytes / fastkv_disk_bytes < 0.5
          and predict_linear(fastkv_disk_free_bytes[1h], 4 * 3600) < 0)
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The disk of {{ $labels.instance }} is filling up: {{ $value | humanizePercentage }} free"
          description: >-
            A node with a full disk refuses writes that add data. If its store has filled the disk, all nodes do.
            What to do: remove unrelated files, grow the file system, or delete data. fastkv_store_bytes and
            fastkv_wal_bytes show how much space the node uses. If the store is much larger than
            fastkv_store_needed_bytes, run "fastkv defrag".
          runbook: "docs/failures.md#fastkvdiskfilling"

      - alert: FastkvDiskFull
        expr: fastkv_disk_free_bytes / fastkv_disk_bytes < 0.03 or fastkv_server_refuses_writes == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} refuses writes, or is about to"
          description: >-
            The disk of this node or of another is full (fastkv_disk_full shows which), or the state has diverged. On a
            full disk, reads still work, and so do deletions until the reserve is used up.
            What to do: read "problems" in its /health. If a disk is full, delete data, drain the queues, or free space
            on it. Writes resume without a restart.
          runbook: "docs/failures.md#fastkvdiskfull"

      # A cache is meant to stay at its quota, so only the bytes that cannot be evicted count.
      - alert: FastkvQuotaFilling
        expr: >-
          max by (job, db) ((fastkv_database_live_bytes - fastkv_database_evictable_bytes)
          / (fastkv_database_quota_bytes > 0)) > 0.9
          or max by (job) ((fastkv_live_bytes - sum without (db) (fastkv_database_evictable_bytes))
          / (fastkv_quota_bytes > 0)) > 0.9
        for: 15m
        labels:
          severity: warning
        annotations:
          summary: >-
            {{ with $labels.db }}Database {{ . }} of {{ end }}{{ $labels.job }} uses
            {{ $value | humanizePercentage }} of its quota
          description: >-
            Keys that may be evicted do not count. At the quota, writes that add data fail.
            What to do: run "fastkv quota list". Delete data, check that the workers of its queues are running, or
            raise the quota with "fastkv quota set".
          runbook: "docs/failures.md#fastkvquotafilling"

      - alert: FastkvQuotaReached
        expr: max by (job) (fastkv_quotas_reached) > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.job }} has reached a quota"
          description: >-
            A database or the whole cluster refuses writes that add data. Reads and deletions still work.
            What to do: "fastkv quota list" shows which quota it is. Delete data, drain the queues, or raise the quota
            with "fastkv quota set". Writes resume by themselves.
          runbook: "docs/failures.md#fastkvquotareached"

      - alert: FastkvWritesFail
        expr: >-
          sum by (job) (rate(fastkv_writes_failed_total[5m])) / sum by (job) (rate(fastkv_writes_total[5m])) > 0.01
        for: 5m
        labels:
          severity: critical
        annotations:
          summary: "{{ $value | humanizePercentage }} of the writes to {{ $labels.job }} fail"
          description: >-
            More than 1% of writes are failing with server-side errors.
            What to do: check the code label of fastkv_requests_total. NO_LEADER: see FastkvNoLeader. NO_SPACE: see
            FastkvDiskFull. OVERLOADED: the disks cannot keep up; send fewer or larger writes, or use faster disks.
            OUTCOME_UNKNOWN: writes time out before a majority has them; see FastkvNoLeader.
          runbook: "docs/failures.md#fastkvwritesfail"

      - alert: FastkvStateDiffers
        expr: fastkv_state_alarm == 1
        labels:
          severity: critical
        annotations:
          summary: "The state of {{ $labels.instance }} has diverged or is corrupt"
          description: >-
            The node has stopped serving, so that no client reads wrong data. The other nodes are not affected.
            What to do: unless it is waiting for a snapshot, keep a copy of its data directory for diagnosis, then
            follow "Diverged state" in docs/operations.md.
          runbook: "docs/failures.md#fastkvstatediffers"

      - alert: FastkvStoreWasCorrupt
        expr: >-
          fastkv_store_last_corruption_timestamp_seconds > 0
          and time() - fastkv_store_last_corruption_timestamp_seconds < 86400
        labels:
          severity: warning
        annotations:
          summary: "The store of {{ $labels.instance }} was corrupt within the last day"
          description: >-
            The node replaces its store by itself, and has served no corrupt data.
            What to do: check its disk and memory, and move the node if they are faulty.
          runbook: "docs/failures.md#fastkvstorewascorrupt"

      - alert: FastkvWatchesMissChanges
        expr: sum by (job) (increase(fastkv_requests_total{op="watch", code="COMPACTED"}[15m])) > 0
        labels:
          severity: warning
        annotations:
          summary: "Watchers of {{ $labels.job }} requested compacted revisions"
          description: >-
            A client was disconnected, or did not read, for longer than the history is retained, so it has missed
            changes.
            What to do: the client must read the keys again and watch from that revision. If this recurs, raise
            history.disk_bytes (see fastkv_history_disk_bytes), or find out why the client is slow
            (fastkv_watchers_dropped_total).
          runbook: "docs/failures.md#fastkvwatchesmisschanges"

      - alert: FastkvPostgresAway
        expr: fastkv_store_away == 1
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} of {{ $labels.job }} cannot write to PostgreSQL"
          description: >-
            The node keeps serving, and holds the changes in memory and in its log. It rejects writes once its memtables
            are full.
            What to do: read "problems" in its /health. The alert clears once PostgreSQL accepts writes again.
          runbook: "docs/failures.md#fastkvpostgresaway"

      - alert: FastkvClockIsWrong
        # The second condition notices clocks that are all wrong together.
        expr: >-
          abs(fastkv_clock_skew_seconds) > 5
          or abs(fastkv_cluster_time_seconds - timestamp(fastkv_cluster_time_seconds)) > 60
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "The cluster's time on {{ $labels.instance }} differs from that node's clock, or from Prometheus'"
          description: >-
            While most voters' clocks are wrong, so are absolute deadlines, TIME, stream IDs and the expiry of tokens.
            What to do: synchronize the clocks of all nodes. The cluster then corrects its time, and TTLs keep their
            durations.
          runbook: "docs/failures.md#fastkvclockiswrong"

      - alert: FastkvCertificateExpires
        expr: 0 < fastkv_certificate_expiry_timestamp_seconds < time() + 14 * 86400
        for: 10m
        labels:
          severity: warning
        annotations:
          summary: "The certificate of {{ $labels.instance }} expires in less than two weeks"
          description: >-
            Once it expires, clients and other nodes will reject this node.
            What to do: read "problems" in its /health, which names the certificate or CA, and replace that file. The
            node reloads it automatically.
          runbook: "docs/failures.md#fastkvcertificateexpires"

      - alert: FastkvConnectionLimitReached
        expr: fastkv_connections_available == 0 or rate(fastkv_connections_refused_total[1m]) > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} refuses new {{ $labels.api }} clients"
          description: >-
            The node has reached limits.connections. Other nodes, probes and administrators can still connect.
            What to do: find leaked connections with fastkv inspect clients, or raise limits.connections.
          runbook: "docs/failures.md#fastkvconnectionlimitreached"

      - alert: FastkvFewFilesLeft
        expr: fastkv_process_open_fds / fastkv_process_max_fds > 0.8
        for: 5m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} uses {{ $value | humanizePercentage }} of its file descriptor limit"
          description: >-
            The node will soon refuse connections, to keep file descriptors available for its log.
            What to do: check fastkv_connections for a connection leak, or raise LimitNOFILE and limits.connections.
          runbook: "docs/failures.md#fastkvfewfilesleft"

      - alert: FastkvSiteLagging
        expr: min by (job, site) (fastkv_site_lag_seconds) > 30
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "Site {{ $labels.site }} of {{ $labels.job }} lags by more than 30 seconds"
          description: >-
            The loss of the active site would lose the writes of that time.
            What to do: run fastkv site status, and check the site's nodes and the link to them.
          runbook: "docs/failures.md#fastkvsitelagging"

      - alert: FastkvSiteSuperseded
        expr: fastkv_site_superseded == 1
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} serves nothing, because another site was promoted"
          description: >-
            The node may have writes that the promoted site lacks.
            What to do: run fastkv site rejoin, which saves them first.
          runbook: "docs/failures.md#fastkvsitesuperseded"

      - alert: FastkvTwoClusters
        expr: fastkv_other_cluster_nodes > 0
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} has met another cluster with the same name"
          description: >-
            Clients may have written to both.
            What to do: run fastkv inspect status, and save the other cluster's data as its log describes.
          runbook: "docs/failures.md#fastkvtwoclusters"

      - alert: FastkvShardUnreachable
        expr: fastkv_shards_unreachable > 0
        for: 1m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} cannot reach another shard"
          description: >-
            The other shard has no majority, or the network, a certificate or shards.user is wrong.
            What to do: run fastkv shard status, which names the cause.
          runbook: "docs/failures.md#fastkvshardunreachable"

      - alert: FastkvShardConflict
        expr: fastkv_shard_conflicts > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} knows two shards with the same slots"
          description: >-
            Two shards serve the same slots, so their data diverges, or a shard that was replaced runs again.
            What to do: run fastkv shard status, which has the commands that keep the keys of one.
          runbook: "docs/failures.md#fastkvshardconflict"

      - alert: FastkvShardUsersOutdated
        expr: fastkv_shard_users_outdated > 0
        for: 2m
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.instance }} has outdated users and roles"
          description: >-
            This shard and another have different users, so a revoked password may still work.
            What to do: run fastkv shard status, and check that shards.user has the permission backup.
          runbook: "docs/failures.md#fastkvshardusersoutdated"

      # Each node has its own record. The ranges bridge restarts, which would otherwise begin the hour again.
      # A time far in the future is from a wrong clock, and does not count.
      - alert: FastkvShardBackupMissing
        expr: >-
          min by (job) (abs(time() - max_over_time(fastkv_last_backup_timestamp_seconds[30m]))) > 26 * 3600
          and max by (job) (max_over_time(fastkv_shard_slots[30m])) > 0
        for: 1h
        labels:
          severity: warning
        annotations:
          summary: "{{ $labels.job }} has no recent backup"
          description: >-
            No backup of this shard was verified and stored in the last 26 hours, or ever.
            What to do: read the log of the scheduled backup, and check that it runs fastkv shard backup. After a split
            or a restore, back up now.
          runbook: "docs/failures.md#fastkvshardbackupmissing"

      - alert: FastkvSplitStalled
        expr: fastkv_shard_split_stalled > 0
        for: 1m
        labels:
          severity: critical
        annotations:
          summary: "{{ $labels.instance }} cannot continue its split"
          description: >-
            Released slots are waiting for their standby, or a replay or a sweep keeps failing.
            What to do: run fastkv shard status, which names the way forward and the way back.
          runbook: "docs/failures.md#fastkvsplitstalled"
