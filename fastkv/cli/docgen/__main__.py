"""Regenerates the reference pages. `scripts/docs.sh update` runs this module."""

from pathlib import Path

from fastkv.cli import cli
from fastkv.cli.docgen.config_tables import regenerate_tables
from fastkv.cli.docgen.markdown import markdown_page
from fastkv.cli.docgen.model import commands

DOCS = Path(__file__).parents[3] / "docs"


def main() -> None:
    """Write docs/cli.md, and the tables of docs/configuration.md."""
    (DOCS / "cli.md").write_text(markdown_page(commands(cli)))
    settings = DOCS / "configuration.md"
    settings.write_text(regenerate_tables(settings.read_text()))


if __name__ == "__main__":
    main()
