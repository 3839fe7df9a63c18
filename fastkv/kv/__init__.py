"""The replicated state machine, which applies the commands in the log.

* `state_machine`: applies committed entries, serves scans and schedules checkpoints.
* `checkpoint`: a checkpoint in progress and its pacing.
* `store`: the interface of the durable store, implemented by `storage`.
* `disk_reads`: asynchronous reads of records that are not in memory.
* `scan_views`: views kept open so that all pages of a scan show the same state.
* `auth`: users, roles and tokens.
* `entry_format`: human-readable descriptions of log entries.

`_core.operations` defines what each operation does to a key, and `_core.state.apply` applies it. Everything here is
deterministic: the same entries produce the same state.
"""
