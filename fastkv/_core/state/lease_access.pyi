from fastkv._core.state.leases import Leases

class LeaseAccess:
    def __init__(self, leases: Leases) -> None: ...
