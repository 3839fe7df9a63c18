"""`fastkv serve`: runs one node."""

import os
import sys
from pathlib import Path

import click

from fastkv.cli.installation import require_server
from fastkv.cli.options import node_options
from fastkv.cli.output import exit_on_error
from fastkv.cli.scope import Scope, shard_scope
from fastkv.config import load_config


@click.command()
@node_options
@shard_scope(Scope.NO_CLUSTER)
def serve(config: Path | None, **flags: object) -> None:
    """Run one node.

    Without a configuration, runs a single durable node on 127.0.0.1, with HTTP on port 8081, the binary protocol on
    port 9001 and data in ./data/node-1. SIGTERM or Ctrl-C shuts it down gracefully.

    \b
    Example:
      fastkv serve
      fastkv serve --config config/multi-node-cluster.yaml --node-id node-2
      fastkv serve --node-id node-4 --raft-port 9004 --join     # and then: fastkv member add node-4 localhost:9004
    """
    require_server()
    with exit_on_error():
        settings = load_config(config, os.environ, flags)
        # Imported here because no other command needs the server.
        from fastkv.server.startup import run

        status = run(settings)
    sys.exit(status)
