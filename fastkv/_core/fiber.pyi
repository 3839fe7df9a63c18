import threading
from collections.abc import Callable
from typing import Any, final

class Cancelled(BaseException): ...

class Workers(threading.local):
    idle: list[Any]
    def __init__(self) -> None: ...

def serve() -> None: ...

@final
class Fiber:
    result: Any
    def __init__(self, function: Callable[..., object], *arguments: object) -> None: ...
    def cancel(self) -> None: ...
