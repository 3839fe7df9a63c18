"""`fastkv inspect`: what is in a cluster, node by node.

* `status`: each node's health; * `data`: every pair on every node, and whether the nodes agree;
* `raft`: the log itself, of nodes that run and of one that does not; * `test`: put, get and delete across the nodes
* `disk`: how long a disk takes for what a node's log asks of it
"""

from __future__ import annotations

import click

from fastkv.cli.inspect.data import data
from fastkv.cli.inspect.disk import disk
from fastkv.cli.inspect.raft import raft
from fastkv.cli.inspect.smoke_test import trial
from fastkv.cli.inspect.status import status


@click.group()
def inspect() -> None:
    """Look at every node of a cluster: its health, its data, its log.

    \b
    Example:
      fastkv inspect status --watch 1
      fastkv inspect data --prefix user:
      fastkv inspect raft --limit 50
      fastkv inspect test
      fastkv inspect disk /var/lib/fastkv
    """


for command in (status, data, raft, trial, disk):
    inspect.add_command(command)
