"""Extracts tar archives on every supported Python."""

from __future__ import annotations

import tarfile
from pathlib import Path


def extract(archive: Path, directory: Path) -> None:
    """Extract an archive into a directory, which is created if needed."""
    directory.mkdir(parents=True, exist_ok=True)
    with tarfile.open(archive) as opened:
        # Extraction filters came with 3.11.4, and Debian 12 has 3.11.2. Python 3.12 warns without one.
        opened.extraction_filter = getattr(tarfile, "data_filter", None)
        opened.extractall(directory)
