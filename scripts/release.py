"""Steps of the release workflow.

python scripts/release.py check TAG          fail unless the versions agree; print the release notes
python scripts/release.py build DIRECTORY    build the source distribution and the client's wheel
"""

import os
import re
import runpy
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
CLIENT_PLATFORMS = ("macosx_10_9_universal2", "win32", "win_amd64", "win_arm64")
"""Not `any`: on a Linux without a server wheel, pip would prefer the client's wheel to building the server."""


def newest_entry(root: Path) -> str:
    """Return the changelog's first section, with its heading."""
    return (root / "CHANGELOG.md").read_text().split("\n## ")[1]


def disagreements(root: Path, tag: str) -> Iterator[str]:
    """Yield each reason why this checkout cannot be released as `tag`."""
    source = runpy.run_path(str(root / "fastkv/version.py"))
    version, protocol = source["__version__"], source["PROTOCOL_VERSION"]
    if not re.fullmatch(r"\d+\.\d+\.\d+", version):
        yield f"fastkv/version.py: {version} is not a release number such as 1.2.3"
    if tag != f"v{version}":
        yield f"the tag is {tag}, but fastkv/version.py has {version}"
    entry = newest_entry(root)
    if not re.match(rf"\[{re.escape(version)}\] - \d{{4}}-\d\d-\d\d\n", entry):
        yield f"CHANGELOG.md: the first section must be '[{version}] - YYYY-MM-DD'"
    if not re.search(rf"protocol version {protocol}\b", entry.partition("\n### ")[0]):
        yield f"CHANGELOG.md: the first section's summary must name protocol version {protocol}"
    versions = re.findall(r"^\| (\d+) \| (.+?) \|", (root / "docs/upgrades.md").read_text(), re.MULTILINE)
    if versions[-1][0] != str(protocol) or not re.fullmatch(r"\d+\.\d+\.0", versions[-1][1]):
        yield f"docs/upgrades.md: the last protocol version must be {protocol}, with the minor release that added it"
    chart = (root / "deploy/helm/fastkv/Chart.yaml").read_text().splitlines()
    if not {f"version: {version}", f"appVersion: {version}"} <= set(chart):
        yield f"deploy/helm/fastkv/Chart.yaml: version and appVersion must be {version}"


def build(directory: Path) -> None:
    """Build the packages that need no compiler."""
    environment = {**os.environ, "FASTKV_CLIENT_ONLY": "1"}
    subprocess.run([sys.executable, "-m", "build", "--outdir", directory, ROOT], env=environment, check=True)
    (wheel,) = directory.glob("*-none-any.whl")
    platforms = f"--platform-tag={'.'.join(CLIENT_PLATFORMS)}"
    subprocess.run([sys.executable, "-m", "wheel", "tags", "--remove", platforms, wheel], check=True)


def main() -> None:
    """Run the step that the arguments name."""
    match sys.argv[1:]:
        case ["check", tag]:
            if found := "\n".join(disagreements(ROOT, tag)):
                sys.exit(found)
            print(newest_entry(ROOT).partition("\n")[2].strip())
        case ["build", directory]:
            build(Path(directory))
        case ["-h" | "--help"]:
            print(__doc__.strip())
        case _:
            sys.exit(__doc__.strip())


if __name__ == "__main__":
    main()
