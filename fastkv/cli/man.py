"""`fastkv man`: the manual, generated from the commands."""

import click

from fastkv.cli.scope import Scope, shard_scope

VARIABLES = (
    ("FASTKV_ENDPOINTS", "binary protocol addresses of the cluster's nodes, like --endpoints"),
    ("FASTKV_USER, FASTKV_PASSWORD", "the credentials; on a terminal, a missing password is prompted for"),
    ("FASTKV_PASSWORD_FILE", "a file with the password"),
    ("FASTKV_ACCESS_TOKEN", "an access token, instead of a user and password"),
    ("FASTKV_ACCESS_TOKEN_FILE", "a file with the token"),
    ("NO_COLOR", "disables colours on a terminal"),
)


@click.command()
@click.option("--markdown", is_flag=True, help="Print Markdown instead, as in docs/cli.md.")
@click.pass_context
@shard_scope(Scope.NO_CLUSTER)
def man(context: click.Context, markdown: bool) -> None:
    """Print the man page, to view with `man` or install as fastkv.1.

    \b
    Example:
      fastkv man | man -l -
      fastkv man > ~/.local/share/man/man1/fastkv.1
    """
    from fastkv.cli.docgen.markdown import markdown_page
    from fastkv.cli.docgen.model import commands
    from fastkv.cli.docgen.roff import man_page
    from fastkv.config import ENVIRONMENT
    from fastkv.version import __version__

    described = commands(context.find_root().command)
    if markdown:
        click.echo(markdown_page(described), nl=False)
        return
    node = [(name, f"like --{flag.replace('_', '-')} of fastkv serve") for flag, name in ENVIRONMENT.items()]
    click.echo(man_page(described, __version__, [*VARIABLES, *node]), nl=False)
