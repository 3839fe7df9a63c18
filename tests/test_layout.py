"""`tests/` mirrors `fastkv/`, and its test modules are independent of each other."""

import re
from pathlib import Path

TESTS = Path(__file__).parent
ROOT = TESTS.parent
MODULES = sorted(TESTS.rglob("test_*.py"))


def counterpart(directory: Path) -> Path:
    return ROOT / "fastkv" / re.sub("^core", "_core", str(directory.relative_to(TESTS)))


def test_a_directory_mirrors_a_package_or_is_documented():
    section = (ROOT / "tests" / "README.md").read_text().split("## Directory layout")[1].split("\n## ")[0]
    others = {path.parent.relative_to(ROOT) for path in MODULES if not counterpart(path.parent).is_dir()}
    assert not [directory for directory in others if f"`{directory}/`" not in section]


def test_the_tests_of_a_module_are_in_its_subfolder():
    misplaced = []
    for path in MODULES:
        package, pattern = counterpart(path.parent), path.name.removeprefix("test_") + "*"
        if path.parent != TESTS and not list(package.glob(pattern)) and list(package.glob(f"*/{pattern}")):
            misplaced.append(path)
    assert not misplaced


def test_nothing_imports_a_test_module():
    imports = re.compile(r"^\s*(from|import) tests\b.*\btest_", re.MULTILINE)
    assert not [path for path in TESTS.rglob("*.py") if imports.search(path.read_text())]
