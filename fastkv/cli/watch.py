"""`fastkv watch`: prints changes to keys, or runs a command for each change."""

import contextlib
import io
import select
import sys
import threading
from collections.abc import Callable

import click
import orjson

from fastkv.cli.client_factory import connect
from fastkv.cli.error_handling import discard_output
from fastkv.cli.item_format import item_fields
from fastkv.cli.options import data_options
from fastkv.cli.output import argument_bytes, as_fields, escape_bytes, exit_on_error, print_error
from fastkv.cli.raw_args import ExecCommand
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.subprocesses import encode_variable, run, until_stopped
from fastkv.client import Change, ClientClosed


@click.command(cls=ExecCommand)
@click.argument("key", required=False)
@click.option("--prefix", metavar="PREFIX", help='Watch all keys with PREFIX instead of KEY; "" matches every key.')
@click.option("--from", "first", type=click.IntRange(min=1, max=(1 << 64) - 1), metavar="REVISION",
              help="Start at this revision, which must still be in the history. [default: now]")  # fmt: skip
@click.option("--prev", is_flag=True, help="Also print the previous value of each changed key.")
@click.argument("command", nargs=-1, metavar="[-- COMMAND...]")
@data_options
@shard_scope(Scope.KEY)
def watch(
    key: str | None,
    prefix: str | None,
    first: int | None,
    prev: bool,
    command: tuple[str, ...],
    endpoints: str,
    timeout_s: float,
    as_json: bool,
) -> None:
    """Print each change to KEY, or run COMMAND for each change.

    Each line has tab-separated fields: the revision, the event (put, delete or expire), the key, the value of a put,
    and with --prev the previous value. Keys and values are escaped as in `fastkv scan`. Runs until Ctrl-C, SIGTERM, or
    until the output is closed.

    COMMAND runs once per change, in order, one at a time. Its environment has FASTKV_KIND, FASTKV_KEY, FASTKV_VALUE,
    FASTKV_REVISION and, with --prev, FASTKV_FORMER. A binary key or value is in FASTKV_KEY_BASE64 or
    FASTKV_VALUE_BASE64 instead. The value is also on standard input, with no size limit. If COMMAND fails, an error
    reports the revision and the watch continues.

    \b
    Example:
      fastkv watch user:john
      fastkv watch --prefix flags/ --from 41 --json
      fastkv watch --prefix sites/ -- ./publish.sh
    """
    if (key is None) == (prefix is None):
        raise click.UsageError("pass exactly one of KEY and --prefix")
    name = None if key is None else argument_bytes(key)
    start = None if prefix is None else argument_bytes(prefix)
    after = None if first is None else first - 1
    with (
        until_stopped(),
        exit_on_error(as_json=as_json),
        connect(endpoints, timeout=timeout_s) as kv,
        kv.watch(name, prefix=start, after=after, prev=prev) as changes,
    ):
        if command:
            for change in changes:
                _run(command, change, prev=prev, as_json=as_json)
            return
        on_stdout_closed(changes.close)
        try:
            while page := changes.next_page():
                if as_json:
                    click.echo(b"\n".join(_document(change, prev=prev) for change in page))
                else:
                    click.echo("\n".join(_line(change, prev=prev) for change in page))
        except BrokenPipeError:
            discard_output()


def on_stdout_closed(end: Callable[[], None]) -> None:
    """Call `end` on another thread when the reader of stdout exits. The next write, which would fail, may be hours
    away.
    """
    if not hasattr(select, "poll"):
        return      # Windows: the next write fails instead
    try:
        descriptor = sys.stdout.fileno()
    except io.UnsupportedOperation:
        return      # not a real file, as in tests
    reader = select.poll()
    reader.register(descriptor, 0)      # a closed pipe is reported even with an empty event mask

    def wait() -> None:
        ((_, events),) = reader.poll()
        if events & select.POLLNVAL:
            return      # macOS cannot poll a terminal
        with contextlib.suppress(ClientClosed):
            end()

    threading.Thread(target=wait, name="fastkv-reader", daemon=True).start()


def _document(change: Change, *, prev: bool) -> bytes:
    item = item_fields(change.item) if change.item.exists else as_fields("key", change.key)
    previous = {"prev": item_fields(change.prev) if change.prev else None} if prev else {}
    return orjson.dumps({"kind": change.kind, **item, "revision": change.revision, **previous})


def _line(change: Change, *, prev: bool) -> str:
    cells = [str(change.revision), change.kind, escape_bytes(change.key)]
    if change.value is not None or prev:
        cells.append(escape_bytes(change.value or b""))
    if prev:
        cells.append(escape_bytes(change.prev.value or b"") if change.prev else "")
    return "\t".join(cells)


def _run(command: tuple[str, ...], change: Change, *, prev: bool, as_json: bool) -> None:
    value, before = change.value or b"", (change.prev and change.prev.value) or b""
    extra_env = {
        "FASTKV_KIND": change.kind,
        "FASTKV_REVISION": str(change.revision),
        **encode_variable("FASTKV_KEY", change.key),
        **encode_variable("FASTKV_VALUE", value),
        **(encode_variable("FASTKV_FORMER", before) if prev else {}),
    }
    if status := run(command, extra_env, value):
        what = f"{command[0]} exited with status {status} for revision {change.revision}"
        print_error(
            f"{what}, {change.kind} {escape_bytes(change.key)}", "FAILED", as_json=as_json, revision=change.revision
        )
