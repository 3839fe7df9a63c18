"""The `fastkv` command. `COMMANDS` maps each subcommand to the module that implements it.

Shared by the commands:

* `options`: common options and parameter types; `raw_args`: arguments that may start with a dash
* `empty_values`: refuses empty options and variables
* `client_factory`: clients with TLS and credentials; `node_status`: queries every node; `backup_source`: selects the
  node for a backup
* `scope`: what each command covers if the cluster is sharded; `shard_choice`: selects and names one shard;
  `node_report`: prints a report about the nodes of each selected shard
* `output`: exit statuses, errors, JSON, tables and progress bars; `item_format`: keys and values
* `stages`: the progress of offline commands; `polling`: the loop of commands that wait
* `hints`: the hint for each error code; `error_handling`: usage, file and output errors
* `subprocesses`: child processes; `lock_runner`: runs a child process while a lock is held
* `umask`: makes the files of every command private
* `installation`: rejects server commands in a client-only installation
* `local_cluster/`: the node processes of `fastkv cluster up`
* `docgen/`: generates the man page and the reference documentation
"""

import importlib
import os
import sys
from collections.abc import Sequence
from typing import Any

import click

from fastkv.cli import umask
from fastkv.support.extensions import DISABLING_VARIABLE
from fastkv.support.permanent_objects import permanent_objects
from fastkv.version import __version__

EPILOG = "Exit status: 0 done, 1 failed, 2 usage error, 3 not found, 4 no leader or unreachable, 5 outcome unknown."

COMMANDS = {
    "serve": "fastkv.cli.serve:serve",
    "cluster": "fastkv.cli.cluster:cluster",
    "member": "fastkv.cli.member:member",
    "leader": "fastkv.cli.member:leader",
    "shard": "fastkv.cli.shard.command:shard",
    "site": "fastkv.cli.site.command:site",
    "quota": "fastkv.cli.space:quota",
    "defrag": "fastkv.cli.space:defrag",
    "config": "fastkv.cli.config:config",
    "check": "fastkv.cli.check:check",
    "repair": "fastkv.cli.check:repair",
    "snapshot": "fastkv.cli.snapshot:snapshot",
    "get": "fastkv.cli.kv:get",
    "mget": "fastkv.cli.kv:mget",
    "put": "fastkv.cli.kv:put",
    "del": "fastkv.cli.kv:delete",
    "scan": "fastkv.cli.kv:scan",
    "cas": "fastkv.cli.kv:cas",
    "incr": "fastkv.cli.kv:incr",
    "append": "fastkv.cli.kv:append",
    "cert": "fastkv.cli.cert:cert",
    "user": "fastkv.cli.auth:user",
    "role": "fastkv.cli.auth:role",
    "token": "fastkv.cli.auth:token",
    "lock": "fastkv.cli.lock:lock",
    "elect": "fastkv.cli.lock:elect",
    "lease": "fastkv.cli.lease:lease",
    "txn": "fastkv.cli.transaction.command:txn",
    "watch": "fastkv.cli.watch:watch",
    "export": "fastkv.cli.import_export.export_command:export",
    "import": "fastkv.cli.import_export.import_command:import_",
    "inspect": "fastkv.cli.inspect:inspect",
    "bench": "fastkv.cli.bench:bench",
    "chaos": "fastkv.cli.chaos:chaos",
    "completion": "fastkv.cli.completion:completion",
    "man": "fastkv.cli.man:man",
    "version": "fastkv.cli.version:version",
}
"""The import path of each command."""
ALIASES = {"set": "put", "delete": "del"}
SUGGESTIONS = {"keys": "scan", "list": "scan", "ls": "scan", "rm": "del", "remove": "del", "status": "cluster status",
               "backup": "snapshot save", "restore": "snapshot restore"}  # fmt: skip
"""The commands that do what other tools have these names for."""


def _import_command(name: str) -> click.Command | None:
    if (path := COMMANDS.get(ALIASES.get(name, name))) is None:
        return None
    module, _, attribute = path.partition(":")
    command = getattr(importlib.import_module(module), attribute)
    assert isinstance(command, click.Command)
    return command


class Commands(click.Group):
    """A group that imports commands on demand, so that `serve` and `get` start without the other commands' modules."""

    def list_commands(self, context: click.Context) -> list[str]:
        """Return the sorted command names."""
        return sorted(COMMANDS)

    def get_command(self, context: click.Context, name: str) -> click.Command | None:
        """Import and return the named command, or return None if it does not exist."""
        from fastkv.cli.empty_values import refuse_empty_values

        command = _import_command(name)
        return command and refuse_empty_values(command)

    def main(
        self,
        args: Sequence[str] | None = None,
        prog_name: str | None = None,
        complete_var: str | None = None,
        standalone_mode: bool = True,
        **extra: Any,
    ) -> Any:
        """Run the command line, with errors handled by `error_handling`."""
        from fastkv.cli.error_handling import run_and_exit

        arguments = list(sys.argv[1:] if args is None else args)

        def run() -> Any:
            return super(Commands, self).main(arguments, prog_name, complete_var, standalone_mode=False, **extra)

        return run_and_exit(run, as_json="--json" in arguments) if standalone_mode else run()

    def resolve_command(
        self, context: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        """Resolve a command name, and suggest the closest match for a misspelled one."""
        name = ALIASES.get(args[0], args[0])
        if name in COMMANDS:
            return super().resolve_command(context, args)
        import difflib

        matches = difflib.get_close_matches(name, COMMANDS, n=1)
        if name in SUGGESTIONS:
            matches = [SUGGESTIONS[name]]
        if matches and not args[0].startswith("-") and not context.resilient_parsing:
            context.fail(f"No such command {args[0]!r}. Did you mean {matches[0]!r}?")
        return super().resolve_command(context, args)


@click.group(cls=Commands, context_settings={"help_option_names": ["-h", "--help"]}, epilog=EPILOG)
@click.version_option(__version__, prog_name="fastkv")
def cli() -> None:
    """A replicated, strongly consistent key-value store.

    `set` is an alias of `put`, and `delete` of `del`.

    \b
    Example:
      fastkv cluster up --detach
      fastkv put greeting hello
      fastkv get greeting
    """


def main() -> None:
    """Run the `fastkv` console script."""
    umask.restrict()
    if sys.argv[1:2] == ["serve"]:
        os.environ.pop(DISABLING_VARIABLE, None)  # a node always uses the compiled codec
    with permanent_objects():
        # Imported only now, because importing the codec reads that variable.
        from fastkv.cli.error_handling import prepare_streams

        prepare_streams()
        if sys.argv[1:]:
            _import_command(sys.argv[1])
    cli(prog_name="fastkv")
