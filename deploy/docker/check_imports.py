"""Imports every module of fastkv, and every module that its functions import later. The image's build runs this."""

import ast
import importlib
import sys
from pathlib import Path

import fastkv

EXTRAS = {"matplotlib", "opentelemetry", "psycopg", "pytest"}
"""Optional packages. A command that needs one of them says how to install it."""


def find_modules(package: Path) -> set[str]:
    """Return the names of the package's modules, and those in its import statements."""
    names = set()
    for path in (*package.rglob("*.py"), *package.glob("_core/**/*.so")):     # the other extensions have sources
        parts = (*path.relative_to(package.parent).parent.parts, path.name.partition(".")[0])
        if not parts[-1].startswith("__"):
            names.add(".".join(parts))
        if path.suffix == ".py":
            for node in ast.walk(ast.parse(path.read_bytes())):
                if isinstance(node, ast.Import):
                    names.update(alias.name for alias in node.names)
                elif isinstance(node, ast.ImportFrom) and node.module:
                    names.add(node.module)
    return names


def main() -> int:
    """Print each module that cannot be imported, and return the exit status."""
    status = 0
    for name in sorted(find_modules(Path(fastkv.__file__).parent)):
        try:
            importlib.import_module(name)
        except ImportError as error:
            if (error.name or "").partition(".")[0] not in EXTRAS:
                print(f"cannot import {name}: {error}", file=sys.stderr)
                status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
