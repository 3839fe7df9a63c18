"""What a user does on the console's pages, and the data for them."""

import json
from urllib.parse import quote

from tests.console.browser import Page
from tests.framework.cluster import Node

FITS = "document.documentElement.scrollWidth <= innerWidth"
SETTLED = "document.querySelector('#list').ariaBusy === 'false'"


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


def opened(page: Page, node: Node, route: str = "keys") -> None:
    """Open a node's console, and wait until it works."""
    page.go(f"{console_of(node)}#{route}")
    page.until_text("#live", "Live")


def listed(page: Page, prefix: str, note: str) -> None:
    """Wait for the result of a search."""
    page.until(f"(new URLSearchParams(location.hash.split('?')[1]).get('q') ?? '') === {json.dumps(prefix)}")
    page.until(f"document.querySelector('#listing-note').innerText.startsWith({json.dumps(note)}) && {SETTLED}")


def rows(page: Page) -> list[str]:
    """Return the tree's rows, as indented names with their sizes."""
    page.until(SETTLED)
    found: list[str] = page.js(
        "[...document.querySelectorAll('#list li')].map(e => '  '.repeat(e.ariaLevel - 1) + "
        "(e.title ? `${e.firstChild.textContent} ${e.lastChild.textContent}` : e.textContent))"
    )
    return found


def row(shown: str) -> str:
    """Return the selector of the key or folder with this full name."""
    return f"#list li[title={json.dumps(shown, ensure_ascii=False)}]"


def search(page: Page, prefix: str, note: str) -> None:
    page.fill("#pattern", prefix)
    page.press("Enter")
    listed(page, prefix, note)


def choose(page: Page, shown: str) -> None:
    """Click the key that is shown as this."""
    page.click(row(shown))
    page.until(f"document.querySelector('#value h3')?.textContent === {shown!r}")


def select(page: Page, selector: str, value: str) -> None:
    page.until(f"document.querySelector({selector!r})?.options.length")
    assert page.on(selector, f"(e.value = {value!r}, e.dispatchEvent(new Event('change')), e.value)") == value


def fill_in(page: Page, action: str, text: str) -> None:
    """Open the selected key's dialog `ttl` or `rename`, and submit a text."""
    page.click(f"#value [data-role={action}]")
    page.fill("#editor[open] input", text)
    page.press("Enter")


def run_command(page: Page, line: str) -> str:
    """Run a Redis command in its view, and return the reply as it is shown."""
    count = page.on("#transcript", "e.children.length")
    page.fill("#command", line)
    page.press("Enter")
    page.until(f"document.querySelector('#transcript').children[{count}]?.querySelector('pre:not(.waiting)')")
    return page.text("#transcript > :last-child pre")


def log_in(page: Page, node: Node, user: str, secret: str) -> None:
    page.go(f"{node.http_url}/console")
    page.fill("#login-name", user)
    page.fill("#login-secret", secret)
    page.press("Enter")


MARKUP = b"<img src=x onerror=alert(document.domain)>"


def console_of(node: Node) -> str:
    return f"http://127.0.0.1:{node.http_port}/console"
