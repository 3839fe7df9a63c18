"""Simulated applications: Redis clients on real connections, which use the features that the plan has switched on.

Each written value is unique, so that `expiry_checks` can tell which write a read has seen. An application with tracking
keeps a cache, but still sends every read, and compares the two.
"""

import math
import random
from dataclasses import dataclass, field
from itertools import pairwise
from typing import TYPE_CHECKING, Any

from hiredis import PushNotification, ReplyError

from fastkv._core.frontend.acl import Grants
from fastkv.kv.auth import parse_key_range
from fastkv.service.access.principal import Caller
from tests.sim.connection import Connection
from tests.sim.events import MS
from tests.sim.final_checks import members
from tests.sim.oracle import Violation
from tests.sim.plan import Feature

if TYPE_CHECKING:
    from tests.sim.world import World

DB = 2
"""No other client uses this database, so it may be flushed, and may evict."""
READS = {"s": "GET {}", "h": "HGETALL {}", "x": "XPENDING {} g", "u": """EVAL_RO "return redis.call('get', '{}')" 0"""}
"""The command that reads a key, by the key's first letter. A script does not declare the keys with `u`."""
SCRIPT = "redis.setresp(3) return redis.call(ARGV[1], KEYS[1], unpack(ARGV, 2))"
LIBRARY = rf"#!lua name=sim\nredis.register_function('run', function(KEYS, ARGV) {SCRIPT} end)"
NOT_DONE = ("LOADING", "NOTDONE", "EXECABORT", "MISCONF", "OOM", "NOPERM", "NOGROUP", "BUSYGROUP", "ERR Function not")


@dataclass(slots=True)
class Call:
    """A command. `values` has what it has written or read, by field. A string has the one field ""."""

    text: str
    reply_type: Any = field(default=str, repr=False)
    key: str = ""
    values: dict[str, str | None] = field(default_factory=dict, repr=False)
    ttl_ms: float = math.inf
    """After this time, the fields may be gone. It is 0 for a deletion."""
    is_read: bool = False
    is_local: bool = False
    """Whether its pipeline only reads, so that the client's node executes it."""
    called: int = 0
    returned: float = math.inf
    """It remains infinite if the outcome is unknown."""
    is_refused: bool = False


class Application:
    """Sends one pipeline or transaction at a time. It reconnects to a random node if its connection breaks."""

    def __init__(self, number: int, world: World) -> None:
        self._number, self._world, self._features = number, world, world.plan.features
        self._rng = random.Random(f"application {world.seed} {number}")
        self._is_restricted = Feature.PERMISSIONS in self._features and number % 2 == 1
        self._tracking = ("ON", "ON BCAST", "ON", "ON NOLOOP")[number % 4] * (Feature.TRACKING in self._features)
        self._connection: Connection | None = None
        self._open: list[Call] = []
        self._queued: list[Call] = []
        self._cache: dict[str, Call] = {}
        self._stale: dict[str, str] = {}
        """The cached keys that a read has shown to be outdated. Their invalidation must come with its reply."""
        self._must_differ: dict[str, Call] | None = {}
        """The invalidated reads of strings. None once the node has had a reason to invalidate unchanged keys."""
        self._is_final = self.stopped = False
        self.calls: list[Call] = []

    @property
    def idle(self) -> bool:
        """Whether it awaits neither a reply nor an invalidation."""
        return not self._open and not self._stale

    def start(self) -> None:
        """Send the next request if the last one has ended, and repeat that after a random delay."""
        is_connected = self._connection is not None and not self._connection.is_closing()
        if not is_connected:
            self._open, self._queued, self._cache, self._stale, self._must_differ = [], [], {}, {}, {}
        if self._stale and not self._open:
            raise Violation(f"application {self._number} has a stale cache: {min(self._stale.values())}")
        if self.idle and not self.stopped:
            self._send(self._request() if is_connected else self._connect())
        self._world.events.after(self._rng.randint(MS, (100 if self.stopped else 10) * MS), self.start)

    def audit_cache(self) -> None:
        """Read each cached key again. Call it on a quiet cluster, in which not even an expired field may differ."""
        self._is_final = True
        if self._connection is not None and self._connection.process in members(self._world):
            self._send([self._read(key) for key in self._cache])

    def _send(self, calls: list[Call]) -> None:
        is_local = all(call.is_read and not call.text.startswith(("EVAL ", "FCALL")) for call in calls)
        for call in calls:
            call.called, call.is_local = self._world.events.now, is_local
        self.calls += calls
        self._open = calls
        if calls:
            self._connection.send([call.text for call in calls])

    # -- requests ------------------------------------------------------------------------------------------------------

    def _connect(self) -> list[Call]:
        if (process := self._rng.choice(self._world.endpoints).process) is None:
            return []
        connection = self._connection = Connection(process, self._on_message)
        if self._is_restricted:     # AUTH would hash a password on a thread
            grants = Grants("app")
            grants.replace(*[[parse_key_range("*", DB)]] * 2)
            process.later(0, lambda: connection.protocol.session.set_caller(Caller("app", grants)))
        setup = f"SELECT {DB}", f"CLIENT TRACKING {self._tracking or 'OFF'}", "CLIENT REPLY SKIP\r\nCLIENT REPLY ON"
        return [Call("HELLO 3", dict), *map(Call, setup)]

    def _uses(self, feature: Feature, share: float) -> bool:
        return feature in self._features and self._rng.random() < share

    def _request(self) -> list[Call]:
        rng, key, setup_share = self._rng, self._key(), 0.4 if len(self.calls) < 10 else 0.02
        if self._uses(Feature.FUNCTIONS, setup_share):
            return [Call(f'FUNCTION LOAD REPLACE "{LIBRARY}"')]
        if self._uses(Feature.EVICTION, setup_share):
            policy = rng.choice(("allkeys-lru", "allkeys-random", "volatile-ttl"))
            return [Call(f"CONFIG SET maxmemory {rng.choice((1000, 20_000))} maxmemory-policy {policy}")]
        if self._uses(Feature.CLIENT_PAUSES, 0.02):
            return [Call(f"CLIENT PAUSE {rng.randint(1, 60)} {rng.choice(('WRITE', 'ALL'))}")]
        if self._uses(Feature.LONG_REQUESTS, 0.3) and key[0] == "h":
            return [Call("MULTI"), self._write(key), *(self._read(key) for _ in range(60)), Call("EXEC", list)]
        if rng.random() < 0.5:      # often the last key again, before another change hides a missing invalidation
            return [self._script(self._read(rng.choice((key, self.calls[-1].key or key))))]
        calls = [self._script(rng.choice((self._read, self._write, self._write))(self._key())) for _ in range(3)]
        calls = calls[: rng.randint(1, 3)]
        return [Call("MULTI"), *calls, Call("EXEC", list)] if rng.random() < 0.3 else calls

    def _key(self) -> str:
        """Return a key. They are replaced over time, because each unknown outcome weakens the checks of its key."""
        kinds = "sshh" + "x" * (Feature.STREAMS in self._features) + "u" * (Feature.SCRIPTS in self._features)
        return f"{self._rng.choice(kinds)}{self._world.seen.operations // 400 + self._rng.randint(0, 1)}"

    def _read(self, key: str) -> Call:
        return Call(READS[key[0]].format(key), {"h": dict, "x": list}.get(key[0], str | None), key, is_read=True)

    def _write(self, key: str) -> Call:
        rng = self._rng
        value, ttl_ms = f"{rng.getrandbits(36):x}", rng.randint(1, rng.choice((60, 600)))
        if self._uses(Feature.FLUSHES, 0.05):
            return Call("FLUSHDB", ttl_ms=0)
        if key[0] == "x":
            steps = f"XGROUP CREATE {key} g 0 MKSTREAM", f"XADD {key} 1-* f v", f"XREADGROUP GROUP g c STREAMS {key} >"
            steps += (f"XREADGROUP GROUP g c BLOCK {ttl_ms // 10 + 1} STREAMS {key} >",)
            claim, acknowledge = f"XAUTOCLAIM {key} g {value} 0 0", f"XACK {key} g 1-{rng.randint(0, 3)}"
            return Call(rng.choice((*steps, *steps, claim, acknowledge)), object, key)
        if key[0] != "h":
            if self._uses(Feature.KEY_TTLS, 0.5):
                return Call(f"SET {key} {value} PX {ttl_ms}", str, key, {"": value}, ttl_ms)
            return Call(f"SET {key} {value}", str, key, {"": value})
        count = 60 if Feature.LONG_REQUESTS in self._features else 6
        names = [f"f{number}" for number in rng.sample(range(count), rng.randint(1, count // 3))]
        fields, pairs = f"FIELDS {len(names)}", " ".join(f"{name} {value}" for name in names)
        if self._uses(Feature.FIELD_TTLS, 0.2):
            return Call(f"HPEXPIRE {key} {ttl_ms} {fields} {' '.join(names)}", list, key, dict.fromkeys(names), ttl_ms)
        if self._uses(Feature.FIELD_TTLS, 0.8):
            return Call(f"HSETEX {key} PX {ttl_ms} {fields} {pairs}", int, key, dict.fromkeys(names, value), ttl_ms)
        return Call(f"HSET {key} {pairs}", int, key, dict.fromkeys(names, value))

    def _script(self, call: Call) -> Call:
        """Sometimes let a script or a function execute a command."""
        name, _, rest = call.text.partition(f" {call.key}")
        for feature, start in ((Feature.SCRIPTS, f'EVAL "{SCRIPT}"'), (Feature.FUNCTIONS, "FCALL run")):
            if call.key.startswith(("s", "h")) and self._uses(feature, 0.25):
                call.text = f"{start} 1 {call.key} {name}{rest}"
        return call

    # -- replies -------------------------------------------------------------------------------------------------------

    def _on_message(self, message: Any) -> None:
        if isinstance(message, PushNotification):
            self._invalidate(message[1])
            return
        if not self._open:
            raise Violation(f"application {self._number} gets a reply without a request: {message!r:.200}")
        call = self._open.pop(0)
        if message == "QUEUED":
            self._queued.append(call)
            return
        if call.text == "EXEC":
            queued = self._queued
            replies = message if isinstance(message, list) else [message] * len(queued)
            for each, reply in zip(queued, replies, strict=True):
                self._finish(each, reply)
            if any(a.is_read and a.text == b.text and a.values != b.values for a, b in pairwise(queued)):
                raise Violation(f"a key changes between two reads of the transaction {queued!r:.600}")
            self._queued = []
        self._finish(call, message)

    def _finish(self, call: Call, reply: Any) -> None:
        if call.text.startswith("CLIENT PAUSE") and str(reply).startswith("UNCERTAIN cannot reach"):
            reply = "OK"        # this connection's node is paused all the same
        if isinstance(reply, ReplyError) and str(reply).startswith((*NOT_DONE, "UNCERTAIN")):
            call.is_refused = str(reply).startswith(NOT_DONE)
            if call.text.startswith(("HELLO", "SELECT", "CLIENT TRACKING")) or not call.is_refused:
                self._connection.close()
            return
        if isinstance(reply, ReplyError) or not isinstance(reply, call.reply_type):
            raise Violation(f"{call} gets the malformed reply {reply!r:.200}")
        call.returned = self._world.events.now
        if call.text.startswith("CLIENT PAUSE"):
            pause_us = (int(call.text.split()[2]) - 1) * MS / self._world.plan.clock_rates[1]
            self._connection.paused_until = call.called + pause_us
        elif call.values and call.returned < self._connection.paused_until:
            raise Violation(f"{call} writes during a pause")
        if not self.stopped and not self._open and not self._queued:
            self._world.seen.add_redis_reply()
        if call.is_read:
            call.values = reply if isinstance(reply, dict) else {} if reply is None else {"": str(reply)}
            if self._tracking:
                self._cache_read(call)
        elif "NOLOOP" in self._tracking:
            self._cache.pop(call.key, None)

    def _cache_read(self, read: Call) -> None:
        """Cache a reply even if an invalidation has preceded it, as Jedis does."""
        cached, self._cache[read.key] = self._cache.get(read.key, read), read
        # A field is hidden when it expires, and its key is invalidated when the leader deletes the field.
        may_be_hidden = read.key[0] == "h" and not self._is_final and read.values.items() <= cached.values.items()
        if read.is_local and cached.values != read.values and not may_be_hidden:
            self._stale[read.key] = f"{cached} has read {cached.values}, and {read} {read.values}"
        if self._must_differ and (old := self._must_differ.pop(read.key, None)) and old.values == read.values != {}:
            raise Violation(f"application {self._number} gets a needless invalidation after {old}")

    def _invalidate(self, keys: list[str] | None) -> None:
        if keys is None:
            self._cache, self._stale, self._must_differ = {}, {}, None
        for key in keys or ():
            if self._is_restricted and key[0] not in READS:
                raise Violation(f"an invalidation names {key!r}, which the user may not read")
            self._stale.pop(key, None)
            read = self._cache.pop(key, None)
            is_awaited = any(call.key == key for call in self._open + self._queued)     # that reply may be older
            if read and read.is_local and key[0] == "s" and not is_awaited and self._must_differ is not None:
                self._must_differ[key] = read
