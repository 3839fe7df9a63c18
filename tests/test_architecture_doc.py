"""The pages on the architecture name files and functions to open: each is where they say."""

import re
from pathlib import Path

ROOT = Path(__file__).parent.parent
PACKAGE = ROOT / "fastkv"
PAGES = sorted((ROOT / "docs" / "architecture").glob("*.md"))
TEXT = "\n".join(page.read_text() for page in PAGES)
SOURCE_SUFFIXES = {".py", ".pyx", ".pxd"}


def source_directories(root: Path) -> list[Path]:
    """Return the directories under `root` that contain source files at any depth, whether or not they are packages."""
    sources = (path for path in root.rglob("*") if path.suffix in SOURCE_SUFFIXES)
    return sorted({parent for path in sources for parent in path.parents if root in parent.parents})


def missing_init(root: Path) -> list[Path]:
    """Return the source directories under `root` that have no `__init__.py`."""
    return [directory for directory in source_directories(root) if not (directory / "__init__.py").exists()]


PACKAGES = "|".join(directory.name for directory in source_directories(PACKAGE) if directory.parent == PACKAGE)
FILES = sorted(set(re.findall(rf"`((?:{PACKAGES})/[\w/.*]+)[`:]", TEXT)))
PLACES = [
    (path, place)
    for path, places in re.findall(r"\]\(\.\./\.\./fastkv/([\w/.]+)\): ((?:(?:, )?`[\w.]+`)+)", TEXT)
    for place in re.findall(r"[\w.]+", places)
]
"""Functions and classes, each behind a link to its file."""

FIGURE_2 = (
    (ROOT / "docs" / "architecture" / "raft.md").read_text().split("## The paper's figure 2")[1].split("\n## ")[0]
)
RULES = sorted(set(re.findall(r"`(\w+)\.(\w+)`", FIGURE_2)))
"""The rules of the paper, each where it is: `module.function` or `Class.method` of consensus."""


def defines(source: str, name: str) -> bool:
    """Whether a function or class is defined in Python or Cython source."""
    return bool(re.search(rf"^ *(?:async def|def|cp?def|class)\b[^#=]*\b{name}\b *[(:]", source, re.MULTILINE))


def test_every_source_directory_is_a_package() -> None:
    assert missing_init(PACKAGE) == []


def test_a_directory_without_init_is_reported(tmp_path: Path) -> None:
    for name in ("good/__init__.py", "good/static/page.js", "bad/inner/__init__.py"):
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).touch()
    assert missing_init(tmp_path) == [tmp_path / "bad"]


def test_a_named_file_is_there() -> None:
    for pattern in FILES:
        assert list(PACKAGE.glob(pattern)), pattern


def test_a_named_function_is_there() -> None:
    for path, place in PLACES:
        source = (PACKAGE / path).read_text()
        assert all(defines(source, name) for name in place.split(".")), f"{path}: {place}"


def test_the_check_can_fail() -> None:
    assert len(FILES) > 40
    assert any(name.startswith("storage/") for name in FILES)
    assert len(PLACES) > 25
    assert len(RULES) > 10
    assert defines("    cdef int take(self) except -1:\n", "take")
    assert not defines("    self.take(frame)\n", "take")


def test_a_rule_of_consensus_is_where_the_page_says() -> None:
    sources = {path.stem: path.read_text() for path in (PACKAGE / "raft").glob("*.py")}
    for where, name in RULES:
        places = [sources[where]] if where in sources else [text for text in sources.values() if defines(text, where)]
        assert any(defines(text, name) for text in places), f"{where}.{name}"
