"""Finds the Sentinels of a primary, and keeps them from replacing it.

A write pause blocks a Sentinel's PUBLISH, and with it the PING on the same connection, so the primary appears down.
"""

import re
import time
from collections.abc import Iterable
from contextlib import suppress

from fastkv.client.addresses import Address
from fastkv.import_export.follow.errors import Disconnected, FollowError
from fastkv.import_export.follow.server import Server
from fastkv.wire.resp import Argument, ReplyError

CHANNEL = "__sentinel__:hello"
"""Each Sentinel subscribes to it on the primary, and announces itself there every two seconds."""
HELLO = re.compile(r"(?P<host>[\w.:-]+),(?P<port>[0-9]{1,5}),\w+,\d+,(?P<name>[^,]+),.*")
LISTEN_S = 10
PERMISSIONS = f"+pubsub|numsub +subscribe &{CHANNEL}"
DOWN_AFTER = "down-after-milliseconds"
DELAY_MS = 2 * 10**9
"""23 days, added to DOWN_AFTER so that any later run can restore it. Sentinel reads it from its file as 32 bits."""

Announcement = tuple[str, int, str]
"""A Sentinel's host and port, and its name for the primary."""


class Sentinel(Server):
    """A Sentinel that has confirmed that it monitors the primary with a run ID."""

    password_variable = "FASTKV_SENTINEL_PASSWORD"

    def __init__(self, primary: Server, run_id: str, announcement: Announcement) -> None:
        host, port, self._monitored = announcement
        super().__init__(primary.source, primary.source.url.of_sentinel(Address(host, port)))
        self.name = f"the Sentinel {self.name}"
        self.announcement = host, port, self._monitored
        self._run_id = run_id
        self._down_after_ms = int(self._check()[DOWN_AFTER]) % DELAY_MS or DELAY_MS

    @property
    def resume_command(self) -> tuple[Argument, ...]:
        """The command that undoes `suspend`."""
        return "SENTINEL", "SET", self._monitored, DOWN_AFTER, self._down_after_ms

    def suspend(self) -> None:
        """Make it report the primary as healthy, even if that is paused or shut down."""
        self._request("SET", DOWN_AFTER, min(self._down_after_ms + DELAY_MS, 2**31 - 1))
        self._check()

    def _check(self) -> dict[str, str]:
        """Return its view of the primary. Raises FollowError if it is replacing the primary, or has replaced it."""
        cells = [cell.decode(errors="replace") for cell in self._request("MASTER")]
        view = dict(zip(cells[::2], cells[1::2], strict=True))
        if "failover_in_progress" in view["flags"]:
            raise FollowError(f"{self.name} is failing over to another primary")
        if view["runid"] != self._run_id:
            raise FollowError(f"{self.name} names another primary, {view['ip']}:{view['port']}")
        return view

    def _request(self, subcommand: str, *arguments: Argument) -> list[bytes]:
        try:
            reply: list[bytes] = self.call("SENTINEL", subcommand, self._monitored, *arguments)
        except ReplyError as error:
            raise FollowError(f"{self.name} refused SENTINEL {subcommand} ({error})") from None
        return reply


def find_sentinels(primary: Server, known: Iterable[Announcement]) -> list[Sentinel]:
    """Return all Sentinels that are connected to the primary. If it is paused, only `known` ones can be found.

    Raises ReplyError if the user lacks PERMISSIONS.
    """
    info, found = primary.info(), {}
    for announcement in known:
        with suppress(Disconnected, FollowError):       # if it still matters, it is counted below
            sentinel = Sentinel(primary, info["run_id"], announcement)
            found[sentinel.announcement] = sentinel
    count = 0 if info.get("pubsub_channels") == "0" else primary.call("PUBSUB", "NUMSUB", CHANNEL)[1]
    if len(found) < count:
        for announcement in _listen(primary, set(found), count) - found.keys():
            found[announcement] = Sentinel(primary, info["run_id"], announcement)
    return [found[announcement] for announcement in sorted(found)]


def _listen(primary: Server, announced: set[Announcement], count: int) -> set[Announcement]:
    deadline_s = time.monotonic() + LISTEN_S
    with primary.connect() as connection:
        connection.send_command("SUBSCRIBE", CHANNEL)
        connection.read_response()
        while len(announced) < count:
            left_s = deadline_s - time.monotonic()
            if left_s <= 0 or not connection.can_read(left_s):
                raise FollowError(f"timed out: only {len(announced)} of {count} Sentinels announced their address")
            if hello := HELLO.fullmatch(connection.read_response()[2].decode(errors="replace")):
                announced.add((hello["host"], int(hello["port"]), hello["name"]))
    return announced
