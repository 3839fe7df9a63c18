"""`fastkv inspect`: diagnostics.

* `status`: each node's health
* `data`, `comparison`: each node's keys, and whether the nodes agree
* `raft`: the Raft log of running nodes or of a stopped node
* `smoke_test`: put, get and delete through every node
* `usage`: what fills the store
* `activity`: hot keys, slow requests and clients
* `disk`: fsync latency
* `formatting`: table cells and `--watch`
"""

import click

from fastkv.cli.inspect.activity import clients, hot_keys, slow_log
from fastkv.cli.inspect.data import data
from fastkv.cli.inspect.disk import disk
from fastkv.cli.inspect.raft import raft
from fastkv.cli.inspect.smoke_test import smoke_test
from fastkv.cli.inspect.status import status
from fastkv.cli.inspect.usage import usage


@click.group()
def inspect() -> None:
    """Inspect the health, data and log of each node, and what clients do.

    \b
    Example:
      fastkv inspect status --watch 1
      fastkv inspect data --prefix user:
      fastkv inspect raft --limit 50
      fastkv inspect usage
      fastkv inspect slowlog
      fastkv inspect test
      fastkv inspect disk /var/lib/fastkv
    """


for command in (status, data, raft, smoke_test, disk, usage, hot_keys, slow_log, clients):
    inspect.add_command(command)
