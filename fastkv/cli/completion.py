"""`fastkv completion`: shell completion scripts."""

import click

from fastkv.cli.scope import Scope, shard_scope

SHELLS = ("bash", "zsh", "fish")


@click.command()
@click.argument("shell", type=click.Choice(SHELLS))
@click.pass_context
@shard_scope(Scope.NO_CLUSTER)
def completion(context: click.Context, shell: str) -> None:
    """Print a completion script for SHELL: bash (4.4 or newer), zsh or fish.

    \b
    bash, in ~/.bashrc:  eval "$(fastkv completion bash)"
    zsh, in ~/.zshrc:    eval "$(fastkv completion zsh)"
    fish, run once:      fastkv completion fish > ~/.config/fish/completions/fastkv.fish

    \b
    Example:
      fastkv completion bash > fastkv.bash
    """
    from click.shell_completion import get_completion_class

    kind = get_completion_class(shell)
    assert kind is not None, "click supports these shells"
    name = context.find_root().info_name or "fastkv"
    script = kind(context.find_root().command, {}, name, f"_{name}_COMPLETE".replace("-", "_").upper())
    # Avoid `source()`: it runs bash to check the version, and warns if bash is not installed.
    click.echo(script.source_template % script.source_vars())
