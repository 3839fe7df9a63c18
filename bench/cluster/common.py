"""Command-line options and JSON output shared by the cluster benchmarks."""

import argparse
import json
import shutil
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import asdict
from pathlib import Path
from typing import Any

from bench import machine
from fastkv.cli.local_cluster.postgres import postgres_settings


def make_parser(name: str, about: str | None, *, rounds: int = 0) -> argparse.ArgumentParser:
    """Return the parser for `python -m bench.cluster.NAME`. A nonzero `rounds` adds --rounds with that default."""
    parser = argparse.ArgumentParser(
        prog=f"python -m bench.cluster.{name}", description=about, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    if rounds:
        parser.add_argument("--rounds", type=int, default=rounds, help="(default: %(default)s)")
    parser.add_argument("--data-dir", type=Path, default=Path("data/bench"), help="directory on the disk to measure")
    parser.add_argument("--output", type=Path, help="write all measurements to this JSON file")
    return parser


def add_postgres_option(parser: argparse.ArgumentParser) -> None:
    """Add --postgres, for benchmarks whose nodes can use the PostgreSQL backend."""
    parser.add_argument(
        "--postgres", metavar="DSN", help="store the nodes' data in this database: postgresql://USER:PASSWORD@HOST/NAME"
    )


def find_valkey(parser: argparse.ArgumentParser, program: str) -> str:
    """Return the absolute path of the program that --valkey names, or exit."""
    if not (path := shutil.which(program)):
        parser.error(f"{program} is not installed: give the path of valkey-server or redis-server with --valkey")
    return str(Path(path).absolute())


def storage_settings(options: argparse.Namespace) -> dict[str, Any]:
    """Return the node settings that --postgres implies."""
    return {"storage": postgres_settings(options.postgres, options.data_dir.resolve())} if options.postgres else {}


@contextmanager
def record_results(options: argparse.Namespace) -> Iterator[dict[str, Any]]:
    """Yield a dictionary for results, which may include dataclasses, and write it to --output on exit.

    It initially holds the description of the machine.
    """
    options.data_dir.mkdir(parents=True, exist_ok=True)
    results: dict[str, Any] = {"machine": machine.describe(options.data_dir)}
    yield results
    if options.output:
        options.output.write_text(json.dumps(results, indent=1, default=asdict) + "\n")
