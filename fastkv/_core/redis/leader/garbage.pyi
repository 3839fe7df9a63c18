from fastkv._core.redis.staging.workspace import Workspace

class GarbageCollector:
    def __init__(self, workspace: Workspace) -> None: ...
