"""Keeps Redis from relying on the importer, which it lists as a replica, but can never promote (ADR 89)."""

from collections.abc import Callable
from contextlib import suppress

from fastkv.import_export.follow.errors import Disconnected, FollowError
from fastkv.import_export.follow.server import Server, list_replicas
from fastkv.wire.resp import ReplyError

USUAL_MIN_REPLICAS = 1, 10
"""`min-replicas-to-write` and `min-replicas-max-lag`, if they are in use but the user may not read them."""


class Observer:
    """Decides what the link acknowledges, and whether it may be connected."""

    def __init__(self, primary: Server, warn: Callable[[str], None]) -> None:
        self._primary = primary
        self._warn = warn
        self._is_shutting_down = False
        self._may_read_settings = True

    def acknowledgement(self, applied_offset: int) -> int:
        """Return the offset to report. FAILOVER chooses, and WAIT counts, any replica that reports the true one."""
        return applied_offset if self._is_shutting_down else 0      # a shutdown waits for all replicas

    def check(self) -> None:
        """Poll Redis. Raises Disconnected if it would accept writes only because the importer is connected."""
        try:
            info = self._primary.info()
        except (Disconnected, FollowError, ReplyError):     # as at `maxclients`, which must not end a working link
            return
        replicas = list_replicas(info)
        self._is_shutting_down = "shutdown_in_milliseconds" in info
        if info.get("master_failover_state") == "waiting-for-sync" and not replicas:
            self._abort_failover()
        if "min_slaves_good_slaves" in info and info["role"] == "master":
            required, max_lag_s = self._min_replicas()
            if sum(each.is_online and each.lag_s <= max_lag_s for each in replicas) == required - 1:
                cause = "lacks a replica for min-replicas-to-write, and would count the importer instead"
                raise Disconnected(f"{self._primary.name} {cause}: waiting for that replica")

    def _abort_failover(self) -> None:
        """End a FAILOVER that Redis would have refused without the importer. It pauses the writers for ever."""
        try:
            self._primary.call("FAILOVER", "ABORT")
        except ReplyError as error:
            self._warn(f"Redis has no replica for its FAILOVER, and its writers wait: send FAILOVER ABORT ({error})")
        else:
            self._warn("aborted FAILOVER, because Redis has no replica that could become its primary")

    def _min_replicas(self) -> tuple[int, int]:
        if self._may_read_settings:
            with suppress(ReplyError):
                cells = self._primary.call("CONFIG", "GET", "min-slaves-*")     # the names in every version
                settings = dict(zip(cells[::2], map(int, cells[1::2]), strict=True))
                return settings[b"min-slaves-to-write"], settings[b"min-slaves-max-lag"]
            self._may_read_settings = False
            self._warn("assuming min-replicas-to-write 1, because reading it needs the permission +config|get")
        return USUAL_MIN_REPLICAS
