"""What mkdocs is told of this repository: the list of pages, which the README has, and links to files beside docs/.

On GitHub a link to such a file leads into the repository, on the site to a copy under `repository/`.
"""

from __future__ import annotations

import os
import re
from pathlib import Path, PurePosixPath
from typing import Any

from mkdocs.structure.files import File, Files

ROOT = Path(__file__).resolve().parent.parent
COPIES = "repository"
NAMED_FENCE = re.compile(r"^```\w+ [\w-]+$", re.MULTILINE)
LISTED = (ROOT / "README.md").read_text().partition("\n## Documentation\n")[2].partition("\n## ")[0]
"""The README's *Documentation* section, which becomes the navigation and the content of the site's first page."""
LIST_IS_HERE = re.compile(r"^.*\(\.\./README\.md#documentation\).*$", re.MULTILINE)
LINK = re.compile(r"\]\((\.\./[^)#\s]+)(#[^)\s]*)?\)")


def _beside(page: str, target: str) -> Path | None:
    """The file of the repository that a page links to; None where it is one of docs/."""
    path = Path(os.path.normpath(ROOT / "docs" / PurePosixPath(page).parent / target))
    return path if path.is_file() and not path.is_relative_to(ROOT / "docs") else None


def _listed() -> list[dict[str, list[dict[str, str]]]]:
    """The README's list as mkdocs has a navigation: a title, and its pages by their names."""
    groups = re.findall(r"^### (.+)\n((?:(?!### ).*\n)*)", LISTED, re.MULTILINE)
    return [
        {title: [{name: page} for name, page in re.findall(r"^\| \[(.+?)\]\(docs/(.+?\.md)\)", rows, re.MULTILINE)]}
        for title, rows in groups
    ]


def on_config(config: Any) -> Any:
    """Make the navigation: what the README lists, every decision by its number, and the rest under *Further*."""
    docs = Path(config["docs_dir"])
    pages = [path.relative_to(docs).as_posix() for path in sorted(docs.rglob("*.md"))]
    listed = _listed()
    placed = {page for group in listed for rows in group.values() for row in rows for page in row.values()}
    decisions = [page for page in pages if page.startswith("adr/0")]
    rest = [page for page in pages if page not in placed | {"index.md", *decisions}]
    config["nav"] = ["index.md", *listed, {"Decisions": decisions}, *([{"Further": rest}] if rest else [])]
    return config


def on_files(files: Files, config: Any) -> Files:
    """Add what pages link to."""
    wanted = {
        path
        for file in list(files.documentation_pages())
        for target, _ in LINK.findall(Path(str(file.abs_src_path)).read_text())
        if (path := _beside(file.src_uri, target)) is not None
    }
    for path in sorted(wanted):
        uri = f"{COPIES}/{path.relative_to(ROOT)}"
        # As bytes: a Markdown page of the repository would else become one of the site.
        files.append(File.generated(config, f"{uri}.txt" if path.suffix == ".md" else uri, content=path.read_bytes()))
    return files


def on_page_markdown(markdown: str, page: Any, config: Any, files: Files) -> str:
    """Let links to the repository lead to the copies. A fence's second word is for the tests, and unknown to mkdocs."""
    markdown = NAMED_FENCE.sub(r"```text", markdown)
    if page.file.src_uri == "index.md":
        markdown = LIST_IS_HERE.sub(lambda _: LISTED.replace("](docs/", "](").replace("\n### ", "\n## "), markdown)
    markdown = markdown.replace("](../README.md#documentation)", "](index.md)")

    def moved(match: re.Match[str]) -> str:
        path = _beside(page.file.src_uri, match[1])
        if path is None:
            return match[0]
        up = "../" * (len(PurePosixPath(page.file.src_uri).parts) - 1)
        copy = f"{up}{COPIES}/{path.relative_to(ROOT)}"
        return f"]({copy}.txt)" if path.suffix == ".md" else f"]({copy})"

    return LINK.sub(moved, markdown)
