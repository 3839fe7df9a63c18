"""A headless Chromium, driven through the DevTools protocol over two pipes, so it needs no port, driver or package.

Messages are JSON objects terminated by a NUL byte. A response has the `id` of its command; events have no `id`. All
calls are synchronous: they read until the response arrives, and store the events received meanwhile.
"""

import base64
import json
import os
import select
import shutil
import subprocess
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.framework.cluster import eventually

WITHIN_S = 60.0
START_WITHIN_S = 120.0
CHROMIUM = shutil.which("chromium") or shutil.which("chromium-browser")
MISSING = "NO CHROMIUM, SO THE CONSOLE IS NOT TESTED. On Debian: apt-get install chromium fonts-dejavu-core"
FLAGS = (
    "--headless=new",
    "--remote-debugging-pipe",
    "--no-sandbox",                 # a sandbox needs a user other than root
    "--disable-dev-shm-usage",      # /dev/shm is small in containers
    "--disable-gpu",
    "--no-first-run",
    "--no-default-browser-check",
    "--disable-background-networking",
    "--disable-component-update",
    "--disable-default-apps",
    "--disable-extensions",
    "--disable-sync",
    # Each window would start renderers for its own toolbar, and a spare one, which take a third of a page's CPU time.
    "--disable-features=InitialWebUI,PreloadTopChromeWebUI,WebUIOmniboxPopup,WebUIOmniboxAimPopup,WebUIReloadButton,"
    "SpareRendererForSitePerProcess",
    "--disable-background-timer-throttling",
    "--disable-renderer-backgrounding",
    "--hide-scrollbars",
    "--mute-audio",
    "--metrics-recording-only",
    "--password-store=basic",
    "--lang=en-GB",
)
KEYS = {
    "Enter": (13, "\r"), "Tab": (9, ""), "Escape": (27, ""), "ArrowUp": (38, ""), "ArrowDown": (40, ""),
    "ArrowLeft": (37, ""), "ArrowRight": (39, ""), "End": (35, ""), "/": (191, "/"),
}  # fmt: skip
SHIFT = 8
MIDDLE = """
(e.scrollIntoView({block: 'center', behavior: 'instant'}), (b) => {
  const [x, y] = [b.x + b.width / 2, b.y + b.height / 2];
  return b.width && e.contains(document.elementFromPoint(x, y)) ? [x, y] : null;
})(e.getBoundingClientRect())
"""
"""Evaluates to the point at which to click element `e`, or null while another element covers it."""
WHERE = """
[location.href, document.readyState, document.getElementById('live')?.innerText,
 performance.getEntriesByType('resource').filter((e) => !e.responseEnd || e.responseStatus >= 400).map((e) => e.name)]
"""
"""Diagnostics for a failed wait: the page's URL and state, and the resources that failed to load."""


class CommandError(AssertionError):
    """The browser rejected a command, for example during navigation."""


class Browser:
    """A browser process with an empty profile in `directory`. Skips the test if Chromium is not installed."""

    def __init__(self, directory: Path) -> None:
        if CHROMIUM is None:
            pytest.skip(MISSING)
        self.log_path = directory / "chromium.log"
        ours_in, theirs_out = os.pipe()
        theirs_in, ours_out = os.pipe()
        # The browser reads from descriptor 3 and writes to descriptor 4.
        command = ["bash", "-c", f'exec "$@" 3<&{theirs_in} 4>&{theirs_out}', "bash", CHROMIUM, *FLAGS]
        command += [f"--user-data-dir={directory / 'profile'}", "about:blank"]
        home = dict.fromkeys(("HOME", "XDG_CONFIG_HOME", "XDG_CACHE_HOME"), str(directory))
        with self.log_path.open("wb") as log:
            self.process = subprocess.Popen(
                command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                pass_fds=(theirs_in, theirs_out),
                env={**os.environ, **home, "TZ": "UTC"},
                start_new_session=True,
            )
        os.close(theirs_in)
        os.close(theirs_out)
        self._in, self._out = ours_in, ours_out
        self._buffer = b""
        self._last_id = 0
        self.events: list[dict[str, Any]] = []

    def call(self, method: str, session: str = "", *, within_s: float = WITHIN_S, **params: Any) -> dict[str, Any]:
        """Execute a command. Raises CommandError if the browser rejects it, and AssertionError on a timeout."""
        self._last_id += 1
        message = {"id": self._last_id, "method": method, "params": params}
        if session:
            message["sessionId"] = session
        os.write(self._out, json.dumps(message).encode() + b"\0")
        deadline = time.monotonic() + within_s
        while True:
            answer = self._read(deadline)
            assert answer is not None, f"no answer to {method}; see {self.log_path}"
            if answer.get("id") == self._last_id:
                if "error" in answer:
                    raise CommandError(f"{method}: {answer['error']}")
                result: dict[str, Any] = answer["result"]
                return result
            if "method" in answer:
                self.events.append(answer)

    def _read(self, deadline: float) -> dict[str, Any] | None:
        """Return the next message, or None if none arrives before the deadline."""
        while b"\0" not in self._buffer:
            ready, _, _ = select.select([self._in], [], [], max(0.0, deadline - time.monotonic()))
            if not ready:
                return None
            data = os.read(self._in, 1 << 20)
            assert data, f"the browser has gone; see {self.log_path}"
            self._buffer += data
        message, _, self._buffer = self._buffer.partition(b"\0")
        parsed: dict[str, Any] = json.loads(message)
        return parsed

    def open(self) -> Page:
        """Open a page in a new browser context."""
        context = self.call("Target.createBrowserContext", within_s=START_WITHIN_S)["browserContextId"]
        target = self.call("Target.createTarget", url="about:blank", browserContextId=context)["targetId"]
        session = self.call("Target.attachToTarget", targetId=target, flatten=True)["sessionId"]
        return Page(self, session, context)

    def close(self) -> None:
        """Close the browser and wait for it to exit."""
        try:
            self.call("Browser.close", within_s=20)
            self.process.wait(20)
        except (AssertionError, OSError, subprocess.TimeoutExpired):
            self.process.kill()
            self.process.wait()
        os.close(self._in)
        os.close(self._out)


class Page:
    """One page. Selectors are CSS, and methods that act on an element wait for it to appear."""

    def __init__(self, browser: Browser, session: str, context: str) -> None:
        self._browser = browser
        self._session = session
        self._context = context
        for domain in ("Page", "Runtime", "Network", "Log"):
            self.call(f"{domain}.enable")
        self.resize(1280, 900)

    def call(self, method: str, **params: Any) -> dict[str, Any]:
        return self._browser.call(method, self._session, **params)

    def close(self) -> None:
        self._browser.call("Target.disposeBrowserContext", browserContextId=self._context)

    def go(self, url: str, *, final: str = "") -> None:
        """Open a URL and wait until the page has loaded, and has changed its address to `final` if that is given.

        A new page may still be navigating to about:blank, which would replace the requested URL. So check the location,
        and navigate again if it is wrong.
        """

        def arrived() -> bool:
            try:
                if self.js("location.href") not in (url, final):
                    self.call("Page.navigate", url=url)
                return bool(self.js("[location.href, document.readyState]") == [final or url, "complete"])
            except CommandError:
                return False

        eventually(arrived, within_s=WITHIN_S, what=f"{url} to be loaded")
        # Chromium aborts its requests when any address of the machine changes, as in the Docker tests.
        if any(event["errorText"] == "net::ERR_NETWORK_CHANGED" for event in self.events("Network.loadingFailed")):
            self.call("Page.navigate", url="about:blank")
            self._browser.events = [event for event in self._browser.events if event.get("sessionId") != self._session]
            self.go(url, final=final)

    def events(self, method: str) -> list[dict[str, Any]]:
        """Return the parameters of the events of this kind received so far."""
        self.js("0")        # earlier events arrive before this response
        return [
            event["params"]
            for event in self._browser.events
            if event["method"] == method and event.get("sessionId") == self._session
        ]

    # -- inspection ----------------------------------------------------------------------------------------------------

    def js(self, expression: str) -> Any:
        """Evaluate an expression, awaiting it if it is a promise."""
        done = self.call("Runtime.evaluate", expression=expression, returnByValue=True, awaitPromise=True)
        assert "exceptionDetails" not in done, (expression, done["exceptionDetails"])
        return done["result"].get("value")

    def on(self, selector: str, expression: str) -> Any:
        """Evaluate an expression with `e` bound to the first match of `selector`. Returns None if nothing matches."""
        return self.js(f"(e => e && ({expression}))(document.querySelector({json.dumps(selector)}))")

    def text(self, selector: str) -> str:
        """Return an element's text, or "" if there is no such element."""
        return self.on(selector, "e.innerText") or ""

    def texts(self, selector: str) -> list[str]:
        """Return the texts of all visible matching elements."""
        every = f"[...document.querySelectorAll({json.dumps(selector)})].filter(e => e.checkVisibility())"
        found: list[str] = self.js(f"{every}.map(e => e.innerText)")
        return found

    def until(self, expression: str, what: str = "", within_s: float = WITHIN_S) -> None:
        """Poll until an expression is true."""
        eventually(lambda: self.js(f"!!({expression})"), within_s=within_s, what=what or expression)

    def until_text(self, selector: str, part: str) -> str:
        """Wait until an element's text contains `part`, and return the text."""
        try:
            return eventually(
                lambda: found if part in (found := self.text(selector)) else None,
                within_s=WITHIN_S, what=f"{part!r} in {selector}",
            )  # fmt: skip
        except AssertionError as error:
            raise AssertionError(f"{error}: {self.text(selector)!r}, {self.js(WHERE)}") from None

    @property
    def focus(self) -> str:
        """The ID or text of the focused element."""
        return str(self.js("document.activeElement.id || document.activeElement.innerText"))

    # -- input ---------------------------------------------------------------------------------------------------------

    def click(self, selector: str) -> None:
        """Click the centre of an element with mouse events, which any covering element would intercept."""
        with self.clicking(selector):
            pass

    @contextmanager
    def clicking(self, selector: str) -> Iterator[None]:
        """Click an element, and hold the mouse button down during the block."""
        x, y = eventually(lambda: self.on(selector, MIDDLE), what=f"{selector} to be there, and not below another")
        self.call("Input.dispatchMouseEvent", type="mousePressed", x=x, y=y, button="left", clickCount=1)
        yield
        self.call("Input.dispatchMouseEvent", type="mouseReleased", x=x, y=y, button="left", clickCount=1)

    def press(self, key: str, *, shift: bool = False) -> None:
        """Press the named key."""
        code, text = KEYS[key]
        pressed = {"key": key, "windowsVirtualKeyCode": code, "modifiers": SHIFT * shift}
        self.call("Input.dispatchKeyEvent", type="keyDown", text=text, **pressed)
        self.call("Input.dispatchKeyEvent", type="keyUp", **pressed)

    def type(self, text: str) -> None:
        """Type text into the focused element."""
        self.call("Input.insertText", text=text)

    def fill(self, selector: str, text: str) -> None:
        """Replace the content of a field."""
        focus = "(e.focus(), e.select(), e === document.activeElement)"
        eventually(lambda: self.on(selector, focus), within_s=WITHIN_S, what=selector)
        if text:
            self.type(text)
        else:
            self.js("document.execCommand('delete')")

    def resize(self, width: int, height: int, *, phone: bool = False) -> None:
        self.call(
            "Emulation.setDeviceMetricsOverride", width=width, height=height, deviceScaleFactor=1, mobile=phone
        )

    def prefer(self, **features: str) -> None:
        """Emulate media features. Write `_` for `-` in their names."""
        listed = [{"name": name.replace("_", "-"), "value": value} for name, value in features.items()]
        self.call("Emulation.setEmulatedMedia", features=listed)

    def screenshot(self, path: Path, *, whole: bool = False) -> None:
        """Save a PNG screenshot of the viewport, or of the whole page."""
        shot = self.call("Page.captureScreenshot", format="png", captureBeyondViewport=whole)
        path.write_bytes(base64.b64decode(shot["data"]))
