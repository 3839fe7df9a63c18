"""The `fastkv txn` command."""

import contextlib
import sys

import click

from fastkv.cli.client_factory import connect
from fastkv.cli.options import data_options
from fastkv.cli.output import Exit, exit_on_error, print_json
from fastkv.cli.raw_args import read_all
from fastkv.cli.scope import Scope, shard_scope
from fastkv.cli.transaction.json_format import read_document
from fastkv.cli.transaction.text_format import read_lines
from fastkv.errors import PreconditionFailed
from fastkv.support.byte_order_marks import marked_encoding


@click.command()
@data_options
@shard_scope(Scope.KEY)
def txn(endpoints: str, timeout_s: float, as_json: bool) -> None:
    """Execute a transaction from standard input atomically, at one revision.

    \b
        if    stock:7 revision = 41
              order:9 missing
        then  put stock:7 4
              put order:9 "two of them" --ttl 1h
        else  get stock:7

    If all conditions after "if" hold, the steps after "then" are executed; otherwise those after "else" are. Each
    section is optional, and lines before any keyword belong to "then".

    A condition is KEY exists, KEY missing, or KEY FIELD OP OPERAND. FIELD is value, revision, create_revision, version
    or lease, and OP is one of = != < >. Use --prefix PREFIX instead of KEY to test every key with that prefix.

    The steps are get, put, del, incr, append and scan. They are written like the commands, with the options --ttl,
    --lease, --prev, --by, --prefix, --start, --end, --limit, --reverse and --keys-only. Quote arguments that contain
    spaces, and escape bytes as `fastkv scan` prints them. A line that starts with # is a comment.

    The input may also be JSON, in the format of `POST /txn`. With --json the output has "succeeded", "revision" and
    "results". Exit status: 0 all conditions held, 1 a condition failed.

    \b
    Example:
      fastkv txn < transaction.txt
      fastkv txn --json < transaction.json
    """
    if sys.stdin.isatty():
        click.echo("Type the transaction, one condition or step per line. Finish with Ctrl-D.", err=True)
    text = _decode(read_all(sys.stdin.buffer))
    if not text.strip():
        raise click.UsageError("standard input is empty: expected a transaction")
    with exit_on_error(as_json=as_json):
        builder = read_document(text) if text.lstrip()[0] in "{[" else read_lines(text)
        with connect(endpoints, timeout=timeout_s, exactly_once=False) as kv, contextlib.suppress(PreconditionFailed):
            kv.commit(builder.transaction)
    done = builder.transaction
    if as_json:
        print_json(builder.as_json(done.revision))
    else:
        for line in builder.as_lines():
            click.echo(line)
        if not done.succeeded:
            click.echo("a condition failed" + ("" if done.decides else "; nothing was changed"), err=True)
        click.echo(f"revision {done.revision}")
    sys.exit(Exit.DONE if done.succeeded else Exit.FAILED)


def _decode(data: bytes) -> str:
    """Decode by the byte-order mark. Without one, keys and values keep their exact bytes, as in arguments."""
    encoding = marked_encoding(data)
    try:
        return data.decode(encoding) if encoding else data.decode(errors="surrogateescape")
    except UnicodeDecodeError as error:
        raise click.UsageError(
            f"standard input has a byte-order mark, but is not valid {error.encoding.upper()}: {error.reason}"
        ) from None
