"""List fastkv's installed dependencies, with the version and licence from each package's metadata.

python scripts/dependencies.py [EXTRA...]     extras from pyproject.toml, such as postgres
"""

import re
import sys
from importlib.metadata import Distribution, PackageNotFoundError, distribution

PROJECT = "fastkv-raft"
NAME = re.compile(r"[A-Za-z0-9._-]+")
EXTRA = re.compile(r"extra == [\"']([^\"']+)")
LICENCE_CLASSIFIER = "License :: OSI Approved :: "


def collect(name: str, extras: set[str], seen: dict[str, Distribution]) -> None:
    """Add a package and its dependencies to `seen`. Skip missing packages, which are for other platforms or Pythons."""
    try:
        package = distribution(name)
    except PackageNotFoundError:
        return
    if package.name in seen:
        return
    seen[package.name] = package
    for needed in package.requires or ():
        extra = EXTRA.search(needed)
        match = NAME.match(needed)
        if match is not None and (extra is None or extra[1] in extras):
            collect(match[0], set(), seen)


def licence_name(package: Distribution) -> str:
    """Return the package's licence expression, falling back to its classifiers and then its License field."""
    expression = package.metadata.get("License-Expression")
    lines = package.metadata.get_all("Classifier") or ()
    classified = [line.removeprefix(LICENCE_CLASSIFIER) for line in lines if line.startswith(LICENCE_CLASSIFIER)]
    return expression or ", ".join(classified) or (package.metadata.get("License") or "unknown").splitlines()[0]


def main() -> int:
    """Print one line per package, sorted by name, and return the exit status."""
    if {"-h", "--help"} & set(sys.argv):
        print(__doc__.strip())
        return 0
    seen: dict[str, Distribution] = {}
    collect(PROJECT, set(sys.argv[1:]), seen)
    if not seen:
        print(f"{PROJECT} is not installed for this Python", file=sys.stderr)
        return 1
    for name in sorted(seen, key=str.lower):
        print(f"{name:<24} {seen[name].version:<12} {licence_name(seen[name])}")
    return 0


if __name__ == "__main__":
    sys.exit(main())
