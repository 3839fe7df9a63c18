"""`fastkv lock` and `elect`: run a command on one machine at a time."""

import os
import sys
from typing import Protocol

import click

from fastkv.cli.client_factory import connect
from fastkv.cli.lock_runner import Held, run_while_held, wait_while_held
from fastkv.cli.options import Duration, data_options
from fastkv.cli.output import (
    Exit,
    argument_bytes,
    as_fields,
    escape_bytes,
    exit_on_error,
    fail,
    print_error,
    print_json,
)
from fastkv.cli.raw_args import ExecCommand
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.subprocesses import encode_variable, until_stopped
from fastkv.client import Item
from fastkv.errors import LockLost

ttl_option = click.option(
    "--ttl",
    "ttl_s",
    type=Duration(),
    default="10s",
    show_default=True,
    metavar="TIME",
    help="How long the lock stays held if this machine fails. It is renewed automatically.",
)
wait_option = click.option(
    "--wait",
    "wait_s",
    type=Duration(allow_zero=True),
    metavar="TIME",
    help="How long to wait while another client holds the lock; 0 fails immediately. [default: no limit]",
)


class Holder(Held, Protocol):
    """A lock or election campaign that can be acquired and released."""

    @property
    def token(self) -> int: ...

    @property
    def key(self) -> bytes: ...

    def acquire(self) -> bool: ...

    def release(self) -> None: ...


@click.command(cls=ExecCommand)
@click.argument("name")
@ttl_option
@wait_option
@click.argument("command", nargs=-1, metavar="[-- COMMAND...]")
@data_options
@shard_scope(Scope.REFUSED)
def lock(
    name: str,
    ttl_s: float,
    wait_s: float | None,
    command: tuple[str, ...],
    endpoints: str,
    timeout_s: float,
    as_json: bool,
) -> None:
    """Run COMMAND while holding the lock NAME.

    Without COMMAND, holds the lock until Ctrl-C or SIGTERM. The exit status is that of COMMAND. If the cluster is
    unreachable for most of the --ttl, COMMAND's process group gets SIGTERM, then SIGKILL before the lock expires.

    If the lock's lease is revoked or its key is deleted or replaced, the lock is lost immediately. COMMAND gets SIGKILL
    as soon as this process is notified, but the next holder may have started by then. COMMAND also keeps running if
    only this process is paused. Use the fencing token if an overlap would do harm.

    COMMAND's environment has the fencing token in FASTKV_TOKEN. It increases with each holder, so storage can reject a
    token lower than one it has already seen. FASTKV_KEY is a key that stays at revision FASTKV_TOKEN while the lock is
    held, which `fastkv txn` can use as a condition.

    \b
    Example:
      fastkv lock jobs/nightly -- ./backup.sh
      fastkv lock jobs/nightly --wait 0 --ttl 1min -- ./backup.sh
    """
    with until_stopped(), exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s) as kv:
        held = kv.lock(argument_bytes(name), ttl=ttl_s, wait=wait_s)
        sys.exit(_hold(held, {"name": argument_bytes(name)}, ttl_s, command, as_json=as_json))
    sys.exit(Exit.FAILED if command else Exit.DONE)


@click.command(cls=ExecCommand)
@click.argument("name")
@click.argument("candidate", required=False)
@ttl_option
@wait_option
@click.argument("command", nargs=-1, metavar="[-- COMMAND...]")
@data_options
@shard_scope(Scope.REFUSED | Scope.ALL)
def elect(
    name: str,
    candidate: str | None,
    ttl_s: float,
    wait_s: float | None,
    command: tuple[str, ...],
    endpoints: str,
    timeout_s: float,
    as_json: bool,
) -> None:
    """Campaign in election NAME as CANDIDATE, and run COMMAND while elected.

    Candidates are elected in order of arrival. This works like `fastkv lock`, except that other clients can see the
    leader. Without CANDIDATE, prints the current leader; the exit status is 3 if there is no leader.

    \b
    Example:
      fastkv elect scheduler host-1 -- ./scheduler.sh
      fastkv elect scheduler
    """
    if candidate is None and command:
        raise click.UsageError("COMMAND requires CANDIDATE, the name that other clients see as the leader")
    with until_stopped(), exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s) as kv:
        election = kv.election(argument_bytes(name))
        if candidate is None:
            sys.exit(_print_leader(election.leader(), argument_bytes(name), as_json=as_json))
        held = election.campaign(argument_bytes(candidate), ttl=ttl_s, wait=wait_s)
        identity = {"name": argument_bytes(name), "leader": argument_bytes(candidate)}
        sys.exit(_hold(held, identity, ttl_s, command, as_json=as_json))
    sys.exit(Exit.FAILED if command else Exit.DONE)


def _print_leader(leader: Item, name: bytes, *, as_json: bool) -> int:
    if leader.value is None:
        fail(
            f"election {escape_bytes(name)} has no leader", "KEY_NOT_FOUND", Exit.NOT_FOUND, as_json=as_json,
            **as_fields("name", name),
        )  # fmt: skip
    if as_json:
        print_json({**as_fields("name", name), **as_fields("leader", leader.value), "token": leader.revision})
    else:
        click.echo(escape_bytes(leader.value))
    return Exit.DONE


def _hold(held: Holder, identity: dict[str, bytes], ttl_s: float, command: tuple[str, ...], *, as_json: bool) -> int:
    """Acquire `held`, run the command or wait, then release it. Return the exit status."""
    name = escape_bytes(identity["name"])
    if command and not hasattr(os, "killpg"):
        message = (
            f"cannot run {command[0]} under {name}: this system has no process groups, so the command could outlive "
            "the lock. Run this on Linux (WSL included) or macOS, or use `Client.lock` from Python"
        )
        fail(message, "FAILED", Exit.FAILED, as_json=as_json)
    if not held.acquire():
        fail(f"{name} is held by another client", "FAILED", Exit.FAILED, as_json=as_json)
    status, lost = int(Exit.DONE), False
    try:
        if command:
            extra_env = {"FASTKV_TOKEN": str(held.token), **encode_variable("FASTKV_KEY", held.key)}
            status, lost = run_while_held(held, ttl_s, command, extra_env)
        else:
            if as_json:
                fields = {key: text for field, data in identity.items() for key, text in as_fields(field, data).items()}
                print_json({**fields, "token": held.token})
            else:
                click.echo(f"{name} is held, with token {held.token}")
            wait_while_held(held, ttl_s)
    finally:
        try:
            held.release()
        except LockLost:
            lost = True
    if lost:
        print_error(str(LockLost()), LockLost.code, as_json=as_json)
    return status or (Exit.FAILED if lost else Exit.DONE)
