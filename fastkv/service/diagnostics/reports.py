"""The administrative requests for diagnosis. They bypass the log, and need no leader unless clients authenticate.

| request | response |
|---|---|
| `{"do": "usage", "db", "prefix", "start", "end", "limit"}` | `key_usage.measure_part` |
| `{"do": "hotkeys", "seconds", "limit"}` | `keys` |
| `{"do": "slowlog", "limit"}` | the slowest `entries`, and their `count` |
| `{"do": "clients", "limit"}` | the most recently active `clients`, and their `count` |
| `{"do": "settings"}`, `{"do": "configure", "settings"}` | the `settings` of each node |
| `{"do": "trial"}` | `trial.merge_records` |

All but the first cover every node, and name the members that have not answered in `missing`.
"""

import asyncio
import heapq
import logging
import secrets
from collections.abc import Awaitable, Callable, Iterable, Mapping
from operator import itemgetter
from typing import Any

import orjson

from fastkv._core.codes import Status
from fastkv._core.frontend.denials import action_denied, read_denied
from fastkv._core.log.command import prefix_end
from fastkv._core.state.apply import Table
from fastkv.codec import escape_bytes
from fastkv.config import NodeConfig
from fastkv.errors import FastKVError, error_for
from fastkv.kv.range_reads import RangeReaders
from fastkv.node import NodeState
from fastkv.service.access.principal import READ_EVERYTHING, Caller
from fastkv.service.cluster.peer_requests import PeerRequests
from fastkv.service.diagnostics import hot_keys
from fastkv.service.diagnostics.fields import Json, integer_field, key_field
from fastkv.service.diagnostics.key_usage import measure_part
from fastkv.service.diagnostics.latency import LatencyMonitor
from fastkv.service.diagnostics.live_settings import LiveSettings, parse_setting
from fastkv.service.diagnostics.slow_log import SlowLog
from fastkv.service.shards.trial import merge_records
from fastkv.wire.peer_requests import Diagnose, PeerReply

PERMISSIONS = {
    "usage": "status", "clients": "status", "settings": "status", "slowlog": "log", "hotkeys": "log",
    "configure": "members", "trial": "log",
}  # fmt: skip
"""The right that each request needs. Like the log, some reveal the keys of all users."""
DEFAULT_ROWS = 20
MAX_ROWS = 1000
MAX_SECONDS = 60


class Diagnostics:
    """One node's diagnostic state, and its access to that of its peers."""

    def __init__(
        self, config: NodeConfig, node: NodeState, table: Table, ranges: RangeReaders, peers: PeerRequests,
        list_clients: Callable[[], Iterable[Json]], client_problems: Callable[[], Iterable[str]],
    ) -> None:  # fmt: skip
        self._config, self._node, self._table, self._ranges, self._peers = config, node, table, ranges, peers
        self.settings, self.slow_log, self.latency = LiveSettings(config), SlowLog(), LatencyMonitor()
        self._list_clients, self.client_problems = list_clients, client_problems
        hot = hot_keys.HotKeys(table)
        self.sources: dict[str, Callable[[Json], Json]] = {
            "slowlog": self.slow_log.report,
            "slowlog-reset": self.slow_log.reset,
            "hotkeys-start": hot.start,
            "hotkeys-collect": hot.collect,
            "clients": self._local_clients,
            "settings": self.settings.change,
            "trial": lambda request: {},        # until a recorder replaces it
        }
        """This node's part of each kind of `gather`."""
        peers.handlers[Diagnose] = self._answer_peer
        self.settings.on_change("logging.level", self._set_log_level)
        self.settings.on_change("logging.", self._set_thresholds)
        self._set_thresholds()

    def _set_log_level(self) -> None:
        logging.getLogger().setLevel(self.settings.values["logging.level"].upper())

    def _set_thresholds(self) -> None:
        values = self.settings.values
        self.slow_log.configure(values["logging.slow_log_us"], values["logging.slow_log_entries"])
        self.latency.threshold_ms = values["logging.latency_spike_ms"]

    # -- all nodes ---------------------------------------------------------------------------------------------------

    async def gather(self, source: str, request: Json) -> dict[str, Json]:
        """Pass a request to a source on this node and on its peers. Return the results of those that answer."""
        local = self.sources[source](request)
        replies = await self._peers.ask_all(Diagnose(source, request))
        answered = {peer: reply for peer, reply in replies.items() if reply is not None and reply.status == Status.OK}
        return {self._config.node_id: local} | {peer: orjson.loads(reply.body) for peer, reply in answered.items()}

    def missing(self, results: Mapping[str, Json]) -> list[str]:
        """Return the members that are not in a result of `gather`."""
        return [each.node_id for each in self._node.status().membership.members if each.node_id not in results]

    async def _answer_peer(self, peer: str, request: Diagnose) -> PeerReply:
        if request.source not in self.sources:
            return PeerReply(Status.UNSUPPORTED)
        body = orjson.dumps(self.sources[request.source](request.arguments))
        fits = len(body) <= self._config.limits.peer_frame_bytes // 2
        return PeerReply(body=body) if fits else PeerReply(Status.FRAME_TOO_LARGE)

    def _merge(self, results: Mapping[str, Json], name: str, limit: int, rank: Callable[[Json], Any]) -> Json:
        """Join the nodes' lists `name`, and keep the `limit` rows of highest rank."""
        rows = ({"node": node, **row} for node, result in results.items() for row in result[name])
        count = sum(result["count"] for result in results.values())
        return {name: heapq.nlargest(limit, rows, rank), "count": count, "missing": self.missing(results)}

    async def slow_requests(self, limit: int, order: str) -> Json:
        """Return the slow log of the cluster, like `SlowLog.report`."""
        results = await self.gather("slowlog", {"limit": limit, "order": order})
        return self._merge(results, "entries", limit, itemgetter(order))

    # -- administrative requests -------------------------------------------------------------------------------------

    async def execute(self, caller: Caller, request: Json, deliver: Callable[[int, Json], None]) -> None:
        """Execute a request of a caller that has its right."""
        handlers: dict[str, Callable[[Json], Awaitable[Json]]] = {
            "usage": lambda request: self._usage(caller, request),
            "hotkeys": self._hot_keys,
            "slowlog": lambda request: self._slow_log(caller, request),
            "clients": self._clients,
            "settings": lambda request: self._configure({"settings": {}}),
            "configure": self._configure,
            "trial": self._trial,
        }
        try:
            status, response = Status.OK, await handlers[request["do"]](request)
        except FastKVError as error:
            status, response = Status[error.code], {"error": str(error)}
        except ValueError as error:
            status, response = Status.INVALID_REQUEST, {"error": str(error)}
        deliver(status, response)

    async def _usage(self, caller: Caller, request: Json) -> Json:
        db, prefix = integer_field(request, "db", 0, 0, self._config.limits.databases - 1), key_field(request, "prefix")
        start = max(prefix, key_field(request, "start"))
        end = min(filter(None, (prefix_end(prefix), key_field(request, "end"))), default=b"")
        if not caller.may_read(start, end, db):
            raise error_for(Status.PERMISSION_DENIED, read_denied(caller, start, end, db).decode())
        table, ranges = self._table, self._ranges
        return await measure_part(table, ranges, db, prefix, start, end, _limit_of(request))

    async def _hot_keys(self, request: Json) -> Json:
        seconds, limit = integer_field(request, "seconds", 2, 1, MAX_SECONDS), _limit_of(request, hot_keys.MAX_KEYS)
        counting = {"id": secrets.token_hex(8), "seconds": seconds}
        started = await self.gather("hotkeys-start", counting)
        await asyncio.sleep(seconds)
        results = await self.gather("hotkeys-collect", counting)
        missing = sorted({*self.missing(started), *self.missing(results)})
        return {"keys": hot_keys.merge_rates(results.values(), limit), "missing": missing}

    async def _slow_log(self, caller: Caller, request: Json) -> Json:
        if not caller.may_read_everything:
            raise error_for(Status.PERMISSION_DENIED, values_denied(caller).decode())
        report = await self.slow_requests(_limit_of(request), "duration_us")
        for entry in report["entries"]:
            entry["words"] = [escape_bytes(word.encode("latin-1")) for word in entry["words"]]
        return report

    async def _clients(self, request: Json) -> Json:
        limit = _limit_of(request)
        return self._merge(await self.gather("clients", {"limit": limit}), "clients", limit, _activity)

    def _local_clients(self, request: Json) -> Json:
        clients = list(self._list_clients())
        return {"count": len(clients), "clients": heapq.nlargest(request["limit"], clients, _activity)}

    async def _trial(self, request: Json) -> Json:
        results = await self.gather("trial", {})
        recorded = {node: result for node, result in results.items() if result}
        return merge_records(recorded) | {"missing": self.missing(recorded)}

    async def _configure(self, request: Json) -> Json:
        if not isinstance(given := request.get("settings"), dict):
            raise ValueError('"settings" must be an object such as {"logging.level": "debug"}')
        changes = {name: parse_setting(name, value) for name, value in given.items()}
        results = {     # a node of an earlier release ignores a setting that it lacks, which is then off
            node: values
            for node, values in (await self.gather("settings", changes)).items()
            if all(name in values or not value for name, value in changes.items())
        }
        return {"settings": dict(sorted(results.items())), "missing": self.missing(results)}


def values_denied(caller: Caller) -> bytes:
    """Return the message for a caller that may not see other clients' requests, which contain values."""
    return action_denied(caller, "see the requests of other clients", READ_EVERYTHING)


def _limit_of(request: Json, maximum: int = MAX_ROWS) -> int:
    return integer_field(request, "limit", DEFAULT_ROWS, 1, maximum)


def _activity(client: Json) -> tuple[int, int]:
    return client["buffered_bytes"], -client["idle_s"]
