"""Check the conventions that ruff, cython-lint and shellcheck do not: whitespace, docstrings, links, leftovers.

python scripts/tidy.py [DIRECTORY]     the project by default; prints one line per problem
"""

import ast
import os
import re
import sys
from collections.abc import Iterator
from pathlib import Path

SKIPPED = {"build", "certs", "data", "dist", "node_modules", "wheelhouse", "__pycache__", "LICENSE"}
CHECKED_HIDDEN = {".ci", ".dockerignore", ".github", ".gitignore", ".node-version", ".python-version"}
SUFFIXES = {
    ".cfg", ".css", ".html", ".in", ".ini", ".js", ".json", ".md", ".pxd", ".py", ".pyi", ".pyx", ".sh", ".toml",
    ".txt", ".yaml", ".yml", "",
}  # fmt: skip

# The character classes keep each pattern from matching its own source.
FORBIDDEN = {
    r"\r": "carriage return",
    r"\t": "tab",
    r"(?m) $": "trailing whitespace",
    r"[^\n]\Z": "no newline at the end of the file",
    r"\b(TOD[O]|FIXM[E]|XX[X])\b": "unfinished work: finish it or file an issue",
    r"(?<![\w.])/(work|root|home|Users|opt)/\w": "path of one particular machine",
}
WRONG_PACKAGE = re.compile(
    r"pip3? (install|download)[^`\n]*[ '\"]fastkv(-raft)?(?![\w./-])|(?<![\w./-])fastkv\[[a-z]+[,\]]"
)
"""An unrelated project has the name `fastkv` on PyPI, and anybody could take `fastkv-raft`."""


def text_files(root: Path) -> Iterator[Path]:
    """Yield the project's own text files."""

    def is_ours(name: str) -> bool:
        hidden = name.startswith(".") and name not in CHECKED_HIDDEN
        return not hidden and name not in SKIPPED and not name.endswith(".egg-info")

    for directory, subdirectories, names in os.walk(root):
        subdirectories[:] = sorted(filter(is_ours, subdirectories))
        yield from (Path(directory, name) for name in sorted(names) if is_ours(name) and Path(name).suffix in SUFFIXES)


def missing_docstrings(text: str, *, in_package: bool) -> Iterator[str]:
    """Yield a problem for an undocumented module and, in the package, for each undocumented public name."""
    tree = ast.parse(text)
    if tree.body and not ast.get_docstring(tree):
        yield "the module has no docstring"
    for node in tree.body if in_package else ():
        if not isinstance(node, ast.ClassDef | ast.FunctionDef | ast.AsyncFunctionDef):
            continue
        if not node.name.startswith("_") and not ast.get_docstring(node):
            yield f"{node.name} has no docstring"


def broken_links(page: Path, text: str) -> Iterator[str]:
    """Yield a problem for each relative link to a file that does not exist."""
    for target in re.findall(r"\]\(([^)\s]+)\)", re.sub(r"```.*?```", "", text, flags=re.DOTALL)):
        is_relative = "://" not in target and not target.startswith(("#", "mailto:"))
        if is_relative and not (page.parent / target.partition("#")[0]).exists():
            yield f"broken link to {target}"


def problems(root: Path, path: Path) -> Iterator[str]:
    """Yield the problems of one file."""
    text = path.read_bytes().decode()
    for pattern, problem in FORBIDDEN.items():
        if match := re.search(pattern, text):
            line = text.count("\n", 0, match.start()) + 1
            yield f"line {line}: {problem}"
    if path.name != "CHANGELOG.md" and WRONG_PACKAGE.search(text):
        yield "names another project's package: install from a checkout, a git URL or a wheel"
    if path.suffix == ".py":
        yield from missing_docstrings(text, in_package=path.is_relative_to(root / "fastkv"))
    elif path.suffix == ".pyx":
        if not re.match(r'"""\S', text):
            yield "the module has no docstring"
        if not path.with_suffix(".pyi").exists():
            yield "the module has no .pyi stub"
    elif path.suffix == ".pxd" and not text.startswith("# "):
        yield "the file does not start with a comment on its purpose"
    elif path.suffix == ".md":
        yield from broken_links(path, text)
    elif (path.suffix == ".sh" or path == root / ".ci/run") and not text.startswith("# shellcheck shell=bash\n"):
        if not text.startswith("#!/usr/bin/env bash\n") or "\nset -euo pipefail\n" not in text:
            yield "a script starts with `#!/usr/bin/env bash` and sets `-euo pipefail`"
        if not os.access(path, os.X_OK):
            yield "the script is not executable"


def main() -> int:
    """Print every problem, and return the exit status."""
    root = Path(sys.argv[1]) if len(sys.argv) > 1 else Path(__file__).resolve().parent.parent
    files = list(text_files(root))
    found = [f"{path.relative_to(root)}: {problem}" for path in files for problem in problems(root, path)]
    print(*found, f"{len(found)} problems in {len(files)} files", sep="\n")
    return 1 if found or not files else 0


if __name__ == "__main__":
    sys.exit(main())
