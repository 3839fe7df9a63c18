from fastkv._core.redis.workspace import Workspace

class GarbageCollector:
    def __init__(self, workspace: Workspace) -> None: ...
