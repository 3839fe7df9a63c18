"""`fastkv lease`: TTLs that are shared by several keys."""

import time
from typing import Any

import click

from fastkv.cli.client_factory import connect
from fastkv.cli.options import LEASE_ID, Duration, cluster_options, data_options
from fastkv.cli.output import as_fields, escape_bytes, exit_on_error, print_json, print_table
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.subprocesses import until_stopped
from fastkv.client import Client
from fastkv.errors import NotDone, OutcomeUnknown
from fastkv.wire.watches import Lease

KEEP_ALIVES_PER_TTL = 3
"""Keep-alives per TTL, enough for one to fail."""
RETRY_DELAY_S = 0.2
"""The delay before retrying a failed keep-alive."""


@click.group()
def lease() -> None:
    """Grant, renew and revoke leases. Keys attached to a lease expire with it.

    \b
    Example:
      fastkv lease grant 30s
      fastkv put workers/7 ready --lease 41
      fastkv lease keep-alive 41 --forever
    """


@lease.command()
@click.argument("ttl_s", metavar="TIME", type=Duration())
@cluster_options
@shard_scope(Scope.REFUSED)
def grant(ttl_s: float, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Grant a lease and print its ID.

    The lease expires after TIME, such as 30s or 5min, unless it is kept alive.

    \b
    Example:
      fastkv lease grant 30s
    """
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s, exactly_once=False) as kv:
        lease_id = kv.grant(ttl_s)
    if as_json:
        print_json({"lease": lease_id, "ttl": ttl_s})
    else:
        click.echo(str(lease_id))


@lease.command(name="keep-alive")
@click.argument("lease_id", metavar="ID", type=LEASE_ID)
@click.option("--forever", is_flag=True, help="Keep renewing until Ctrl-C or SIGTERM, or until the lease is lost.")
@cluster_options
@shard_scope(Scope.REFUSED)
def keep_alive(lease_id: int, forever: bool, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Renew lease ID for its full TTL. Exit status 1 if the lease is not found.

    \b
    Example:
      fastkv lease keep-alive 41
      fastkv lease keep-alive 41 --forever
    """
    with (
        until_stopped(),
        exit_on_error(as_json=as_json),
        connect(endpoints, timeout=timeout_s, exactly_once=False) as kv,
    ):
        ttl_s = kv.keep_alive(lease_id)
        if as_json:
            print_json({"lease": lease_id, "ttl": ttl_s})
        else:
            click.echo(f"{ttl_s:g} s left")
        while forever:
            time.sleep(_renew(kv, lease_id, ttl_s))


def _renew(kv: Client, lease_id: int, ttl_s: float) -> float:
    """Renew a lease and return the seconds until the next renewal. Raises LeaseNotFound if it no longer exists."""
    try:
        return kv.keep_alive(lease_id) / KEEP_ALIVES_PER_TTL
    except (NotDone, OutcomeUnknown):
        return min(RETRY_DELAY_S, ttl_s / KEEP_ALIVES_PER_TTL)


@lease.command()
@click.argument("lease_id", metavar="ID", type=LEASE_ID)
@cluster_options
@shard_scope(Scope.REFUSED)
def revoke(lease_id: int, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Revoke lease ID and delete its keys. Exit status 1 if the lease is not found.

    \b
    Example:
      fastkv lease revoke 41
    """
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s, exactly_once=False) as kv:
        kv.revoke(lease_id)
    if as_json:
        print_json({"lease": lease_id, "revoked": True})
    else:
        click.echo("revoked")


@lease.command()
@click.argument("lease_id", metavar="ID", type=LEASE_ID)
@data_options
@shard_scope(Scope.ALL)
def show(lease_id: int, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Show the remaining TTL and the keys of lease ID. Exit status 1 if the lease is not found.

    A lease may have keys in several databases. Only those in the selected database are listed.

    \b
    Example:
      fastkv lease show 41
    """
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s) as kv:
        found = kv.leases(lease_id)
    (one,) = found.leases
    if as_json:
        print_json({**_fields(one), "keys": [as_fields("key", key) for key in found.keys]})
        return
    click.echo(f"{one.left_ms / 1000:g} s left of {one.ttl_ms / 1000:g} s")
    for key in found.keys:
        click.echo(escape_bytes(key))


@lease.command(name="list")
@cluster_options
@shard_scope(Scope.ALL)
def list_leases(endpoints: str, timeout_s: float, as_json: bool) -> None:
    """List leases with their remaining TTLs and key counts.

    \b
    Example:
      fastkv lease list
    """
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s) as kv:
        found = kv.leases().leases
    if as_json:
        print_json({"leases": [_fields(one) for one in found]})
        return
    rows = [
        ((str(one.lease_id), f"{one.left_ms / 1000:g} s", f"{one.ttl_ms / 1000:g} s", str(one.key_count)), None)
        for one in found
    ]
    print_table(("lease", "remaining", "granted", "keys"), rows)


def _fields(one: Lease) -> dict[str, Any]:
    times = {"ttl": one.left_ms / 1000, "granted_ttl": one.ttl_ms / 1000}
    return {"lease": one.lease_id, **times, "key_count": one.key_count}
