from collections.abc import Callable, Mapping
from logging import Logger

from fastkv._core.grpc.call import Call, Handler
from fastkv._core.grpc.kv_requests import Method, Problem

log: Logger

class KvHandler(Handler):
    def __init__(
        self, errors: Mapping[Problem, tuple[int, str]], fallback: Callable[[Call, bytes], object] | None = None
    ) -> None: ...

class RangeHandler(KvHandler): ...

class CommandHandler(KvHandler):
    def __init__(
        self,
        method: Method,
        errors: Mapping[Problem, tuple[int, str]],
        fallback: Callable[[Call, bytes], object] | None = None,
    ) -> None: ...

class InnerCall(Call):
    def __init__(self, outer: Call, done: Callable[[int, str, bytes], object]) -> None: ...
