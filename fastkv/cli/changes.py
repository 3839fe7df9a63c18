"""`fastkv cas`, `incr` and `append`: changes that depend on what is there."""

from __future__ import annotations

import click

from fastkv.cli.client_factory import connect
from fastkv.cli.options import cluster_options, ttl_option
from fastkv.cli.output import argument_bytes, as_fields, exit_on_error, print_json
from fastkv.cli.raw_args import RawArgsCommand, value_bytes
from fastkv.wire.counter import HIGH, LOW


@click.command(cls=RawArgsCommand)
@click.argument("key")
@click.argument("revision", type=click.IntRange(min=0, max=(1 << 64) - 1))
@click.argument("value")
@cluster_options
def cas(key: str, revision: int, value: str, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Compare and set: store VALUE only if KEY is at REVISION.

    A REVISION of 0 requires that KEY does not exist. `fastkv put` and `fastkv get --json` print a key's revision. A
    VALUE of "-" is read from standard input, as with `put`. Prints the revision of the write.

    Exit status: 0 stored, 1 KEY is at another revision (shown in the error) and is unchanged, 4 not done, 5 outcome
    unknown.

    \b
    Example:
      fastkv cas leader 0 node-a
      fastkv cas leader 17 node-b
    """
    name, data = argument_bytes(key), value_bytes(value)
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s, exactly_once=False) as kv:
        stored = kv.put(name, data, if_revision=revision)
    if as_json:
        print_json({**as_fields("key", name), "revision": stored})
    else:
        click.echo(f"revision {stored}")


@click.command(cls=RawArgsCommand)
@click.argument("key")
@click.option("--by", type=click.IntRange(LOW, HIGH), default=1, show_default=True, metavar="N",
              help="How much to add; may be negative.")  # fmt: skip
@ttl_option
@cluster_options
def incr(key: str, by: int, ttl_s: float | None, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Increment the decimal integer stored at KEY. A missing key counts as 0.

    Prints the new value. --ttl does not change the expiry of a key that already has one.

    Exit status: 0 incremented once, 1 the value is not an integer, 4 not done, 5 outcome unknown.

    \b
    Example:
      fastkv incr visits
      fastkv incr stock:7 --by -3
      fastkv incr logins:john --ttl 1h
    """
    name = argument_bytes(key)
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s, exactly_once=False) as kv:
        number = kv.incr(name, by, ttl=ttl_s)
    if as_json:
        print_json({**as_fields("key", name), "value": str(number), "number": number, "revision": number.revision})
    else:
        click.echo(str(number))


@click.command(cls=RawArgsCommand)
@click.argument("key")
@click.argument("value")
@ttl_option
@cluster_options
def append(key: str, value: str, ttl_s: float | None, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Append VALUE to the value of KEY, creating the key if it is missing.

    Prints the new length in bytes. A VALUE of "-" is read from standard input, as with `put`. --ttl does not change the
    expiry of a key that already has one.

    \b
    Example:
      fastkv append notes "one more line\\n"
      fastkv append journal - < today.txt
    """
    name, data = argument_bytes(key), value_bytes(value)
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s, exactly_once=False) as kv:
        length = kv.append(name, data, ttl=ttl_s)
    if as_json:
        print_json({**as_fields("key", name), "value_bytes": length, "revision": length.revision})
    else:
        click.echo(f"{length} bytes")
