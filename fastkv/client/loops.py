"""Creates the event loop for code that runs the client on its own loop, using uvloop if it is installed."""

import asyncio
from importlib.util import find_spec


def new_event_loop() -> asyncio.AbstractEventLoop:
    """Create an event loop."""
    if find_spec("uvloop") is None:
        # Avoid the proactor loop, the default on Windows: `Connection.detach` cannot take a socket from it.
        return asyncio.SelectorEventLoop()
    import uvloop

    return uvloop.new_event_loop()
