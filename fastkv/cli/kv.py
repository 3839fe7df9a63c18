"""Key-value commands: `fastkv get`, `mget`, `put`, `del`, `scan`, `cas`, `incr` and `append`."""

import sys
from typing import BinaryIO

import click

from fastkv.cli.client_factory import connect, selected_db
from fastkv.cli.item_format import TtlLookup, item_fields, not_a_string, print_items
from fastkv.cli.options import consistency_option, data_options, lease_option, revision_option, ttl_option
from fastkv.cli.output import (
    Exit,
    argument_bytes,
    as_fields,
    escape_bytes,
    escape_for_terminal,
    exit_on_error,
    fail,
    on_terminal,
    print_json,
)
from fastkv.cli.raw_args import RawArgsCommand, read_all, value_bytes
from fastkv.cli.scope import Scope, shard_scope
from fastkv.client import Item
from fastkv.client.results import ConsistencyName
from fastkv.codec.items import TYPES_WITH_VALUES
from fastkv.errors import WrongType
from fastkv.wire.counter import HIGH, LOW

if_revision_option = click.option(
    "--if-revision",
    type=click.IntRange(min=0, max=(1 << 64) - 1),
    help="Write only if the key is at this revision; 0 means that it must not exist.",
)

prev_option = click.option("--prev", is_flag=True, help="Print the previous value instead of the usual output.")


@click.command(cls=RawArgsCommand)
@click.argument("key")
@consistency_option
@revision_option
@click.option("--raw", is_flag=True, help="Print the value's exact bytes, even on a terminal.")
@data_options
@shard_scope(Scope.KEY)
def get(
    key: str,
    consistency: ConsistencyName,
    revision: int | None,
    raw: bool,
    endpoints: str,
    timeout_s: float,
    as_json: bool,
) -> None:
    """Print the value of KEY. Exit status 3 if the key is not found.

    A file or pipe receives the exact bytes. On a terminal, control characters are escaped and a newline is added. With
    --json the output includes the key's revisions and, for an expiring key, the remaining seconds as "ttl".

    \b
    Example:
      fastkv get user:john
      fastkv get user:john --revision 41
      fastkv get logo > logo.png
    """
    if raw and as_json:
        raise click.UsageError("--raw and --json are mutually exclusive")
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s) as kv:
        item = kv.get(argument_bytes(key), consistency=consistency, revision=revision)
        if item.type not in TYPES_WITH_VALUES:
            raise WrongType(not_a_string(item))
        fields = item_fields(item, TtlLookup(kv) if revision is None else None) if as_json else {}
    if item.value is None:
        _not_found(key, as_json)
    elif as_json:
        print_json(fields)
    elif raw or not on_terminal():
        click.echo(item.value, nl=False)
    else:
        click.echo(escape_for_terminal(item.value))


@click.command(cls=RawArgsCommand)
@click.argument("keys", nargs=-1, required=True, metavar="KEY...")
@consistency_option
@data_options
@shard_scope(Scope.KEY)
def mget(keys: tuple[str, ...], consistency: ConsistencyName, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Print the values of several keys. Exit status 3 if any key is not found, 1 if any is not a string.

    Prints one line per key, in the order given: the key, a tab and the value, escaped as in `fastkv scan`. Missing keys
    are reported on standard error. With --json each line is an object, and a missing key has "value": null. The keys
    are read atomically, unless --consistency selects a weaker level, or they are in several slots of shards.

    \b
    Example:
      fastkv mget user:john user:mary
      fastkv mget a b c --json
    """

    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s) as kv:
        items = kv.get_many(map(argument_bytes, keys), consistency=consistency)
    for item in items:
        if as_json:
            print_json(item_fields(item) if item.exists else {**as_fields("key", item.key), "value": None})
        elif item.value is not None:
            click.echo(f"{escape_bytes(item.key)}\t{escape_bytes(item.value)}")
        elif item.exists:
            click.echo(not_a_string(item), err=True)
        else:
            click.echo(f"key not found: {escape_bytes(item.key)}", err=True)
    if any(item.type not in TYPES_WITH_VALUES for item in items):
        sys.exit(Exit.FAILED)
    sys.exit(Exit.DONE if all(item.exists for item in items) else Exit.NOT_FOUND)


@click.command(cls=RawArgsCommand)
@click.argument("key")
@click.argument("value", required=False)
@click.option("--value", "text", metavar="TEXT", help='Store TEXT literally, even "-" or "--all". For scripts.')
@click.option("--file", type=click.File("rb"), metavar="FILE", help='Read the value from FILE; "-" is standard input.')
@ttl_option
@lease_option
@if_revision_option
@prev_option
@click.option("--replace-type", is_flag=True, help="Also replace a JSON document or a Redis collection with VALUE.")
@data_options
@shard_scope(Scope.KEY)
def put(
    key: str,
    value: str | None,
    text: str | None,
    file: BinaryIO | None,
    ttl_s: float | None,
    lease: int | None,
    if_revision: int | None,
    prev: bool,
    replace_type: bool,
    endpoints: str,
    timeout_s: float,
    as_json: bool,
) -> None:
    """Store VALUE at KEY and print the revision of the write.

    A VALUE of "-" is read from standard input. The exception is a shell loop that is reading lines from a file: there
    "-" is stored literally. In a loop that reads from a pipe, use --value.

    \b
    Example:
      fastkv put user:john "John Doe"
      fastkv put logo --file logo.png
      fastkv put stock:7 --value "$stock"
      fastkv put today - < report.txt
      fastkv put lock me --if-revision 0
      fastkv put session:7 "$data" --ttl 30min
    """
    if ttl_s is not None and lease is not None:
        raise click.UsageError("--ttl and --lease are mutually exclusive")
    if prev and replace_type:
        raise click.UsageError("--prev and --replace-type are mutually exclusive")
    match value, text, file:
        case str(), None, None:
            data = value_bytes(value)
        case None, str(), None:
            data = argument_bytes(text)
        case None, None, opened if opened is not None:
            data = read_all(opened)
        case _:
            raise click.UsageError("pass exactly one of VALUE, --value TEXT and --file FILE")
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s, exactly_once=False) as kv:
        if prev:
            previous = kv.get_and_set(argument_bytes(key), data, if_revision=if_revision, ttl=ttl_s, lease=lease)
        else:
            revision = kv.put(
                argument_bytes(key), data, if_revision=if_revision, ttl=ttl_s, lease=lease, replace_type=replace_type
            )
    if prev:
        _print_previous(previous, as_json)
    elif as_json:
        print_json({**as_fields("key", argument_bytes(key)), "revision": revision})
    else:
        click.echo(f"revision {revision}")


@click.command(name="del", cls=RawArgsCommand)
@click.argument("key", required=False)
@click.option("--prefix", metavar="PREFIX", help="Delete all keys with PREFIX instead of KEY. Prompts on a terminal.")
@click.option("--all", "every_key", is_flag=True,
              help="Delete all keys of the database. Requires --yes without a terminal.")  # fmt: skip
@click.option("--yes", is_flag=True, help="With --prefix or --all, do not prompt for confirmation.")
@if_revision_option
@prev_option
@data_options
@shard_scope(Scope.KEY | Scope.ALL)
def delete(
    key: str | None,
    prefix: str | None,
    every_key: bool,
    yes: bool,
    if_revision: int | None,
    prev: bool,
    endpoints: str,
    timeout_s: float,
    as_json: bool,
) -> None:
    """Delete KEY. Exit status 3 if the key is not found.

    With --prefix or --all, prints the number of deleted keys. They are deleted atomically, or in batches if they
    exceed the limits of one request.

    \b
    Example:
      fastkv del user:john
      fastkv del --prefix session:
    """
    if (key is not None) + (prefix is not None) + every_key != 1 or (key is None and (if_revision is not None or prev)):
        raise click.UsageError("pass exactly one of KEY, --prefix and --all; --if-revision and --prev require KEY")
    if prefix == "":
        raise click.UsageError("--prefix is empty, and would match every key; use --all if that is intended")
    if key is None:
        bounds = argument_bytes(prefix or "")
        _delete_prefix(bounds, confirmed=yes, endpoints=endpoints, timeout_s=timeout_s, as_json=as_json)
        return
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s, exactly_once=False) as kv:
        if prev:
            previous = kv.get_and_delete(argument_bytes(key), if_revision=if_revision)
            existed = previous.exists
        else:
            existed = kv.delete(argument_bytes(key), if_revision=if_revision)
    if not existed:
        _not_found(key, as_json)
    elif prev:
        _print_previous(previous, as_json)
    elif as_json:
        print_json({**as_fields("key", argument_bytes(key)), "deleted": True})
    else:
        click.echo("deleted")


@click.command(cls=RawArgsCommand)
@click.argument("prefix", required=False)
@click.option("--start", help="Start at this key.")
@click.option("--end", help="Stop before this key.")
@click.option("--limit", type=click.IntRange(min=1), help="Print at most this many keys.")
@click.option("--reverse", is_flag=True, help="Scan in descending key order.")
@click.option("--keys-only", is_flag=True, help="Print the keys without their values.")
@consistency_option
@revision_option
@data_options
@shard_scope(Scope.ALL)
def scan(
    prefix: str | None,
    start: str | None,
    end: str | None,
    limit: int | None,
    reverse: bool,
    keys_only: bool,
    consistency: ConsistencyName,
    revision: int | None,
    endpoints: str,
    timeout_s: float,
    as_json: bool,
) -> None:
    """Print keys and values in key order, from one consistent view.

    Each line has the key, a tab and the value. Unprintable bytes are escaped, as in \\n or \\xff, and a backslash is
    doubled. With --json each line is an object. JSON and terminal output include the remaining TTL of expiring keys.
    A Redis collection has no tab and no value; JSON and terminal output show its type.

    \b
    Example:
      fastkv scan user:
      fastkv scan user: --revision 41
      fastkv scan --start a --end b --limit 10 --reverse
    """
    if prefix is not None and (start is not None or end is not None):
        raise click.UsageError("PREFIX cannot be combined with --start or --end")
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s) as kv:
        items = kv.scan(
            prefix=None if prefix is None else argument_bytes(prefix),
            start=None if start is None else argument_bytes(start),
            end=None if end is None else argument_bytes(end),
            limit=limit,
            reverse=reverse,
            keys_only=keys_only,
            consistency=consistency,
            revision=revision,
        )
        print_items(items, TtlLookup(kv) if revision is None else None, as_json=as_json)


@click.command(cls=RawArgsCommand)
@click.argument("key")
@click.argument("revision", type=click.IntRange(min=0, max=(1 << 64) - 1))
@click.argument("value")
@data_options
@shard_scope(Scope.KEY)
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
              help="The amount to add; may be negative.")  # fmt: skip
@ttl_option
@data_options
@shard_scope(Scope.KEY)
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
@data_options
@shard_scope(Scope.KEY)
def append(key: str, value: str, ttl_s: float | None, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Append VALUE to the value of KEY, creating the key if it is missing.

    Prints the new length in bytes. A VALUE of "-" is read from standard input, as with `put`. --ttl does not change the
    expiry of a key that already has one.

    \b
    Example:
      fastkv append notes ", and one more thing"
      fastkv append journal - < today.txt
    """
    name, data = argument_bytes(key), value_bytes(value)
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s, exactly_once=False) as kv:
        length = kv.append(name, data, ttl=ttl_s)
    if as_json:
        print_json({**as_fields("key", name), "value_bytes": length, "revision": length.revision})
    else:
        click.echo(f"{length} bytes")


def _print_previous(previous: Item, as_json: bool) -> None:
    """Print a key's previous value. Without --json, print nothing if the key did not exist."""
    if as_json:
        prev = item_fields(previous) if previous.exists else None
        print_json({**as_fields("key", previous.key), "revision": previous.replaced_at, "prev": prev})
    elif previous.value is not None:
        click.echo(escape_for_terminal(previous.value) if on_terminal() else previous.value, nl=on_terminal())


def _not_found(key: str, as_json: bool) -> None:
    data = argument_bytes(key)
    fail(
        f"key not found: {escape_bytes(data)}", "KEY_NOT_FOUND", Exit.NOT_FOUND, as_json=as_json,
        **as_fields("key", data),
    )  # fmt: skip


def _delete_prefix(prefix: bytes, *, confirmed: bool, endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Delete the keys with `prefix` and print the count. On a terminal, prompt first unless `confirmed`."""
    prompt = sys.stdin.isatty() and not confirmed
    if not prefix and not confirmed and not prompt:
        raise click.UsageError("this would delete every key; if that is intended, add --yes")
    with exit_on_error(as_json=as_json), connect(endpoints, timeout=timeout_s) as kv:
        if prompt:
            count = sum(1 for _ in kv.scan(prefix, keys_only=True))
            db = selected_db() or 0
            which = f"with prefix {escape_bytes(prefix)!r}" if prefix else ""
            if db or not prefix:
                which = f"{which} in database {db}".lstrip()
            if count and not click.confirm(f"Delete the {count:,} keys {which}?", err=True):
                raise click.Abort
        deleted = kv.delete_prefix(prefix) if prefix else kv.delete_all()
    if as_json:
        print_json({**as_fields("prefix", prefix), "deleted": deleted})
    else:
        click.echo(f"{deleted:,} deleted")
