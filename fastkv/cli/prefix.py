"""`fastkv del --prefix`: delete many keys at once, after a question if a person is there to answer."""

from __future__ import annotations

import sys

import click

from fastkv.cli.client_factory import connect
from fastkv.cli.output import as_fields, escape_bytes, exit_on_error, print_json


def delete_prefix(prefix: bytes, *, confirmed: bool, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Delete the keys with `prefix` and print the count. On a terminal, prompt first unless `confirmed`."""
    prompt = sys.stdin.isatty() and not confirmed
    if not prefix and not confirmed and not prompt:
        raise click.UsageError("this would delete every key; if that is intended, use --all and add --yes")
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s) as kv:
        if prompt:
            count = sum(1 for _ in kv.scan(prefix, keys_only=True))
            which = f"that begin with {escape_bytes(prefix)!r}" if prefix else "that there are"
            if count and not click.confirm(f"Delete the {count:,} keys {which}?", err=True):
                raise click.Abort
        deleted = kv.delete_prefix(prefix) if prefix else kv.delete_all()
    if as_json:
        print_json({**as_fields("prefix", prefix), "deleted": deleted})
    else:
        click.echo(f"{deleted:,} deleted")
