"""The site: it builds, every link in it leads somewhere, and its pages ask nobody else for anything."""

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from mkdocs.config import load_config
from mkdocs.structure.files import get_files
from mkdocs.structure.pages import Page

ROOT = Path(__file__).parent.parent
FETCHED = re.compile(
    r"<(?:script|link|img|iframe|source|video|audio|object|embed)\b[^>]*\b(?:src|href|data)=[\"']?([^\"' >]+)"
)
NAMES = re.compile(r'xmlns(:\w+)?="[^"]*"|<!DOCTYPE[^>]*>|<metadata>.*?</metadata>', re.DOTALL)
"""Of formats: addresses that nobody asks."""

pytestmark = pytest.mark.integration


def test_the_site_builds_strictly_and_fetches_nothing_from_elsewhere(tmp_path: Path) -> None:
    done = subprocess.run(
        [sys.executable, "-m", "mkdocs", "build", "--strict", "--site-dir", str(tmp_path / "site")],
        cwd=ROOT,
        env={**os.environ, "NO_MKDOCS_2_WARNING": "1"},
        capture_output=True,
        text=True,
        timeout=280,
        check=False,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    built = {path.relative_to(tmp_path / "site").with_suffix("") for path in (tmp_path / "site").rglob("*.html")}
    pages = {path.relative_to(ROOT / "docs").with_suffix("") for path in (ROOT / "docs").rglob("*.md")}
    assert {path.with_name("index") if path.name == "README" else path for path in pages} <= built
    assert (tmp_path / "site/openapi.yaml").read_bytes() == (ROOT / "docs/openapi.yaml").read_bytes()
    assert (tmp_path / "site/repository/deploy/prometheus/alerts.yml").exists()
    for path in (tmp_path / "site").rglob("*.html"):
        for target in FETCHED.findall(path.read_text()):
            assert not re.match(r"(\w+:)?//", target), f"{path.name} fetches {target}"


def test_pictures_are_complete_in_themselves() -> None:
    for path in (ROOT / "docs/images").glob("*.svg"):
        assert not re.search(r"(href|url\(|src)[^>]{0,3}https?:", NAMES.sub("", path.read_text())), path.name


def test_the_readme_lists_every_page_and_the_site_has_it_in_its_navigation(tmp_path: Path) -> None:
    config = load_config(str(ROOT / "mkdocs.yml"), site_dir=str(tmp_path))
    nav = config.plugins.on_config(config)["nav"]
    assert nav[0] == "index.md"
    groups = {title: pages for group in nav[1:] for title, pages in group.items()}
    assert len(groups["Decisions"]) > 20
    assert "Further" not in groups, "a page without a row in README.md"
    assert {"Quickstart": "quickstart.md"} in groups["Getting started"]


def test_the_first_page_of_the_site_shows_that_list_and_others_link_to_it() -> None:
    config = load_config(str(ROOT / "mkdocs.yml"))
    config = config.plugins.on_config(config)
    files = get_files(config)

    def shown(name: str) -> str:
        file = files.get_file_from_path(name)
        assert file
        markdown = (ROOT / "docs" / name).read_text()
        return config.plugins.on_page_markdown(markdown, page=Page(None, file, config), config=config, files=files)

    assert "| [Quickstart](quickstart.md) |" in shown("index.md")
    assert "| [Security](security.md) |" in shown("index.md")
    assert "README.md#documentation" not in shown("index.md")
    assert "[All pages](index.md)" in shown("quickstart.md")
