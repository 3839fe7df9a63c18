"""mkdocs hooks that build the navigation from the README, and handle links to files outside docs/.

On GitHub, such a link points into the repository. On the site, it points to a copy under `repository/`.
"""

import os
import re
from pathlib import Path, PurePosixPath
from typing import Any

from mkdocs.structure.files import File, Files

ROOT = Path(__file__).resolve().parent.parent
COPIES = "repository"
NAMED_FENCE = re.compile(r"^```\w+ [\w-]+$", re.MULTILINE)
PAGE_LIST = (ROOT / "README.md").read_text().partition("\n## Documentation\n")[2].partition("\n## ")[0]
"""The README's *Documentation* section, which becomes the navigation and the content of the site's first page."""
PAGE_LIST_PLACEHOLDER = re.compile(r"^.*\(\.\./README\.md#documentation\).*$", re.MULTILINE)
LINK = re.compile(r"\]\((\.\./[^)#\s]+)(#[^)\s]*)?\)")


def _repository_file(page: str, target: str) -> Path | None:
    """Return the file that a link points to, or None if it does not exist or is inside docs/."""
    path = Path(os.path.normpath(ROOT / "docs" / PurePosixPath(page).parent / target))
    return path if path.is_file() and not path.is_relative_to(ROOT / "docs") else None


def _readme_navigation() -> list[dict[str, list[dict[str, str]]]]:
    """Return the README's page list as mkdocs navigation: each section title with its named pages."""
    groups = re.findall(r"^### (.+)\n((?:(?!### ).*\n)*)", PAGE_LIST, re.MULTILINE)
    return [
        {title: [{name: page} for name, page in re.findall(r"^\| \[(.+?)\]\(docs/(.+?\.md)\)", rows, re.MULTILINE)]}
        for title, rows in groups
    ]


def on_config(config: Any) -> Any:
    """Build the navigation: the README's pages, the ADRs in order, and any other pages under *Further*."""
    docs = Path(config["docs_dir"])
    pages = [path.relative_to(docs).as_posix() for path in sorted(docs.rglob("*.md"))]
    listed = _readme_navigation()
    placed = {page for group in listed for rows in group.values() for row in rows for page in row.values()}
    decisions = [page for page in pages if page.startswith("adr/0")]
    rest = [page for page in pages if page not in placed | {"index.md", *decisions}]
    config["nav"] = ["index.md", *listed, {"Decisions": decisions}, *([{"Further": rest}] if rest else [])]
    return config


def on_files(files: Files, config: Any) -> Files:
    """Add copies of the repository files that pages link to."""
    wanted = {
        path
        for file in list(files.documentation_pages())
        for target, _ in LINK.findall(Path(str(file.abs_src_path)).read_text())
        if (path := _repository_file(file.src_uri, target)) is not None
    }
    for path in sorted(wanted):
        uri = f"{COPIES}/{path.relative_to(ROOT)}"
        # Copy Markdown as .txt, so that mkdocs does not render it as a page.
        files.append(File.generated(config, f"{uri}.txt" if path.suffix == ".md" else uri, content=path.read_bytes()))
    return files


def on_page_markdown(markdown: str, page: Any, config: Any, files: Files) -> str:
    """Point repository links at their copies, and strip the code fence labels that only the tests understand."""
    markdown = NAMED_FENCE.sub(r"```text", markdown)
    if page.file.src_uri == "index.md":
        page_list = PAGE_LIST.replace("](docs/", "](").replace("\n### ", "\n## ")
        markdown = PAGE_LIST_PLACEHOLDER.sub(lambda _: page_list, markdown)
    markdown = markdown.replace("](../README.md#documentation)", "](index.md)")

    def rewrite_link(match: re.Match[str]) -> str:
        path = _repository_file(page.file.src_uri, match[1])
        if path is None:
            return match[0]
        up = "../" * (len(PurePosixPath(page.file.src_uri).parts) - 1)
        copy = f"{up}{COPIES}/{path.relative_to(ROOT)}"
        return f"]({copy}.txt)" if path.suffix == ".md" else f"]({copy})"

    return LINK.sub(rewrite_link, markdown)
