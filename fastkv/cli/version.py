"""`fastkv version`."""

import platform

import click

from fastkv.cli.options import json_option
from fastkv.cli.output import print_json
from fastkv.cli.scope import Scope, shard_scope
from fastkv.version import PROTOCOL_VERSION, __version__


@click.command()
@json_option
@shard_scope(Scope.NO_CLUSTER)
def version(as_json: bool) -> None:
    """Print the fastkv version.

    \b
    Example:
      fastkv version --json
    """
    if as_json:
        print_json({"version": __version__, "python": platform.python_version(), "protocol": PROTOCOL_VERSION})
    else:
        click.echo(f"fastkv {__version__} (Python {platform.python_version()})")
