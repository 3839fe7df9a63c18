"""What a user does on the console's pages, and the data for them."""

from __future__ import annotations

import json
from urllib.parse import quote

from tests.console.browser import Page
from tests.framework.cluster import Node

FITS = "document.documentElement.scrollWidth <= innerWidth"


def path_of(key: bytes) -> str:
    return f"/kv/{quote(key, safe='')}"


def store(node: Node, key: bytes, value: bytes) -> int:
    status, answer = node.request("PUT", path_of(key), value)
    assert status in (200, 201), answer
    revision: int = answer["revision"]
    return revision


def stored(node: Node, key: bytes) -> bytes | None:
    status, answer = node.request("GET", path_of(key), headers={"Accept": "application/octet-stream"})
    return answer if status == 200 else None


def opened(page: Page, node: Node) -> None:
    """Open a node's console, and wait until it works."""
    page.go(console_of(node))
    page.until_text("#live", "Live")


def listed(page: Page, prefix: str, note: str) -> None:
    """Wait until the keys with the prefix are listed, and only these. The previous search may have had the same."""
    page.until(
        "!document.querySelector('#more').disabled && "
        f"document.querySelector('#listing-note').innerText.startsWith({json.dumps(note)}) && "
        "[...document.querySelectorAll('#list .key')].every(e => e.textContent.startsWith("
        f"{json.dumps(prefix)}))"
    )


def search(page: Page, prefix: str, note: str) -> None:
    page.fill("#prefix", prefix)
    page.press("Enter")
    listed(page, prefix, note)


def choose(page: Page, shown: str) -> None:
    """Click the key that is shown as this."""
    page.until(f"[...document.querySelectorAll('#list .key')].some(e => e.textContent === {shown!r})")
    number = page.js(f"[...document.querySelectorAll('#list .key')].findIndex(e => e.textContent === {shown!r}) + 1")
    page.click(f"#list li:nth-child({number}) button")
    page.until(f"document.querySelector('#value h3')?.textContent === {shown!r}")


MARKUP = b"<img src=x onerror=alert(document.domain)>"


def console_of(node: Node) -> str:
    return f"http://127.0.0.1:{node.http_port}/console"
