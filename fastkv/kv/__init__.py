"""The replicated state machine, which applies the commands in the log.

* `state_machine`: applies committed entries.
* `checkpointer`: schedules checkpoints; `checkpoint`: one in progress and its pacing.
* `store`: the interface of the durable store, implemented by `storage`.
* `disk_reads`: asynchronous reads of records that are not in memory.
* `scanner`: reads the pages of a scan; `scan_views`: views kept open so that they all show the same state.
* `auth`: users, roles and tokens.
* `entry_format`: human-readable descriptions of log entries.

`_core.operations` defines what each operation does to a key, and `_core.state.apply` applies it. Everything here is
deterministic: the same entries produce the same state.
"""
