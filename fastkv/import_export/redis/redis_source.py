"""Reads a running Redis with ordinary read commands, because replication and DUMP differ between versions."""

import re
import time
from collections.abc import Iterable, Iterator, Sequence
from contextlib import closing, contextmanager, suppress
from dataclasses import replace
from functools import cached_property
from itertools import count, zip_longest
from typing import Any

from fastkv.import_export.collections.collection_reader import (
    PAGE_SIZES,
    CollectionReader,
    is_same_stream,
)
from fastkv.import_export.collections.elements import TYPES, Elements
from fastkv.import_export.libraries import LIST_LIBRARIES, sources_by_name
from fastkv.import_export.records import (
    BadImportError,
    Entry,
    Refused,
    incomplete,
    refused_key,
)
from fastkv.import_export.redis.redis_url import RedisUrl, parse_url
from fastkv.import_export.redis.users import RedisUser, parse_users
from fastkv.rdb import documents
from fastkv.wire.resp import Argument, Command, ReplyError, encode_command

SCAN_COUNT = 1000
SMALL_ELEMENTS = 100
FIRST_PAGES: dict[bytes, tuple[int, bytes, tuple[bytes, ...]]] = {
    b"list": (1, b"LRANGE", (b"0", b"%d" % SMALL_ELEMENTS)),
    b"zset": (2, b"ZRANGE", (b"0", b"%d" % SMALL_ELEMENTS, b"WITHSCORES")),
    b"set": (1, b"SSCAN", (b"0", b"COUNT", b"%d" % SMALL_ELEMENTS)),
    b"hash": (2, b"HSCAN", (b"0", b"COUNT", b"%d" % SMALL_ELEMENTS)),
}
"""The cells of a row, and the command and options that read all of a small collection."""
MAX_PROBED_DATABASES = 1024
NO_DEADLINE, NO_KEY = -1, -2
"""PTTL's replies for a permanent key and for a missing key."""


class RedisSource:
    """A Redis server at a URL such as `redis://localhost:6379`. If the URL names a database, only it can be read."""

    def __init__(self, url: str, timeout_s: float) -> None:
        self._url = parse_url(url)
        self.timeout_s = timeout_s
        self.name = str(self._url.address)
        self.url_db = self._url.db
        """The database that the address names, if any."""
        try:
            self.make_connection(self._url)
        except ImportError as error:
            missing = f"importing from a Redis server requires redis-py: run `pip install 'redis>=5'` ({error})"
            raise BadImportError(missing) from None
        except (TypeError, ValueError) as error:        # redis-py checks the options that are passed on to it
            raise BadImportError(f"invalid Redis address: unsupported option: {error}") from None

    @cached_property
    def url(self) -> RedisUrl:
        """The address. NAME in `redis://NAME@HOST` is a password for some clients and a user for others, so try it."""
        from redis import AuthenticationError, ResponseError

        if self._url.username and not self._url.password:
            url = replace(self._url, username=None, password=self._url.username)
            connection = self.make_connection(replace(url, db=None))
            with _redis_errors(url), suppress(AuthenticationError, ResponseError):
                connection.connect()
                connection.disconnect()
                return url
        return self._url

    def make_connection(self, url: RedisUrl | None = None) -> Any:
        """Return a RESP2 connection of redis-py, which connects on first use."""
        return self._open(url, protocol=2).connection_pool.make_connection()

    def _open(self, url: RedisUrl | None = None, **overrides: int) -> Any:
        from redis import Redis

        url = url or self.url
        given = {"db": url.db, "username": url.username, "password": url.password, "protocol": url.protocol}
        options: dict[str, Any] = {name: value for name, value in given.items() if value} | overrides
        return Redis.from_url(url.for_redis_py(), socket_timeout=self.timeout_s, **options)

    @cached_property
    def _redis(self) -> Any:
        return self._open()

    def check_complete(self) -> None:
        """Raise BadImportError if SCAN on this server would return only some of the data."""
        with _redis_errors(self._url):
            info = self._info()
        if info.get("fastkv_partial"):
            raise incomplete(f"{self.name} has the keys of one fastkv shard only; `fastkv export` reads all shards")
        if self.is_shard():
            raise incomplete(
                f"{self.name} is a node of a Redis Cluster and has the keys of one shard only; "
                "import from every primary that `redis-cli cluster nodes` lists"
            )
        if info.get("master_link_status") == "down":
            raise incomplete(f"{self.name} is a replica that is not in sync; import from its primary")

    def is_shard(self) -> bool:
        """Return whether the server may be one of several shards of a Redis Cluster."""
        with _redis_errors(self._url):
            return bool(self._info().get("cluster_enabled")) and not self._is_only_shard()

    def databases(self) -> list[int] | None:
        """Return the databases that have keys, or None if the user may not find out."""
        from redis import ResponseError

        found = []
        with _redis_errors(self._url):
            with suppress(ResponseError):       # an ACL can deny INFO
                return sorted(int(name[2:]) for name in self._redis.info("keyspace") if re.fullmatch(r"db\d+", name))
            for db in range(MAX_PROBED_DATABASES):
                try:
                    with self._open(db=db) as redis:
                        if redis.dbsize():
                            found.append(db)
                except ResponseError as error:
                    return found if "out of range" in str(error) or "cluster mode" in str(error) else None
        return None

    def libraries(self) -> list[bytes] | None:
        """Return the source of each function library, or None if Redis does not let this user list them."""
        from redis import ResponseError

        with _redis_errors(self._url), self._open(protocol=2) as redis:
            try:
                libraries = redis.execute_command(*LIST_LIBRARIES)
            except ResponseError as error:
                return [] if re.search("unknown (sub)?command", str(error)) else None
        return sorted(sources_by_name(libraries).values())

    def users(self) -> list[RedisUser] | None:
        """Return the users, or None if Redis does not let this user list them."""
        from redis import ResponseError

        with _redis_errors(self._url), self._open(protocol=2) as redis:
            try:
                return parse_users(redis.execute_command("ACL", "LIST"), self.name)
            except ResponseError as error:
                return [] if re.search("unknown (sub)?command", str(error)) else None

    def _info(self) -> dict[str, Any]:
        from redis import ResponseError

        try:
            info = dict(self._redis.info())
        except ResponseError:       # an ACL can deny INFO, but not HELLO
            hello = self._redis.execute_command("HELLO")
            fields = hello if isinstance(hello, dict) else dict(zip(hello[::2], hello[1::2], strict=True))
            return {"cluster_enabled": fields.get(b"mode") == b"cluster"}
        if "sentinel_masters" in info:
            primaries = (info[f"master{number}"] for number in range(info["sentinel_masters"]))
            listed = ", ".join(f"{each['address']} for {each['name']}" for each in primaries) or "it monitors none"
            raise BadImportError(f"{self.name} is a Sentinel, which has no keys: pass the URL of a primary ({listed})")
        return info

    def _is_only_shard(self) -> bool:
        from redis import ResponseError

        try:
            info = self._redis.execute_command("CLUSTER INFO")
        except ResponseError:       # denied, so other shards cannot be ruled out
            return False
        return info["cluster_state"] == "ok" and int(info["cluster_size"]) == 1

    def count(self, databases: Iterable[int]) -> int:
        """Return the number of keys in the databases."""
        total = 0
        for db in databases:
            with _redis_errors(self._url), self._open(db=db) as redis:
                total += int(redis.dbsize())
        return total

    def entries(self, databases: Iterable[int]) -> Iterator[Entry | Refused]:
        """Yield every key of the databases with its deadline. Raises BadImportError if Redis restarts meanwhile."""
        numbers, run_id = count(1), self._run_id()
        for db in databases:
            with self._open(db=db) as redis, closing(_Reader(self._open(db=db, protocol=2), db)) as reader:
                yield from self._entries(redis, reader, db, numbers)
        # The client reconnects silently, and another process skips keys when it continues a SCAN.
        if self._run_id() != run_id:
            raise BadImportError(f"{self.name} restarted or failed over, so keys may be missing")

    def _run_id(self) -> object:
        from redis import ResponseError

        with _redis_errors(self._url), suppress(ResponseError):     # an ACL can deny INFO
            return self._redis.info("server").get("run_id")
        return None

    def _entries(
        self, redis: Any, reader: _Reader, db: int, numbers: Iterator[int]
    ) -> Iterator[Entry | Refused]:
        cursor = 0
        while True:
            with _redis_errors(self._url):
                cursor, keys = redis.scan(cursor, count=SCAN_COUNT)
                replies = reader.pipeline([(name, key) for key in keys for name in (b"GET", b"PTTL")])
                now, found_keys = time.time(), list(zip(keys, replies[::2], replies[1::2], strict=True))
                small = reader.read_small([key for key, value, _ in found_keys if _is_collection(value)])
            for key, value, left_ms in found_keys:
                number = next(numbers)
                if key in small and isinstance(left_ms, int) and left_ms != NO_KEY:
                    expires_at = None if left_ms == NO_DEADLINE else now + left_ms / 1000
                    yield Entry(number, key, b"", None, expires_at, False, (), db, *small[key])
                elif _is_collection(value):
                    with _redis_errors(self._url):
                        found = reader.read(number, key)
                    if found is not None:
                        yield found
                elif errors := [reply for reply in (value, left_ms) if isinstance(reply, Exception)]:
                    cause = f"Redis refused to read it: {type(errors[0]).__name__}: {errors[0]}"
                    yield refused_key(number, key, cause, db)
                elif value is not None and left_ms != NO_KEY:       # it may have expired since SCAN
                    expires_at = None if left_ms == NO_DEADLINE else now + left_ms / 1000
                    yield Entry(number, key, value, expires_at=expires_at, db=db)
            if not cursor:
                return


class _Reader:
    """Reads keys on a connection of its own, because a reconnecting client would silently lose a WATCH."""

    def __init__(self, redis: Any, db: int) -> None:
        self._connection = redis.connection_pool.make_connection()
        self._db = db
        self._has_field_ttls = True

    def close(self) -> None:
        self._connection.disconnect()

    def pipeline(self, commands: Sequence[Command]) -> list[Any]:
        """Execute commands in one round trip, and return their replies and errors."""
        from redis import ResponseError

        self._connection.send_packed_command([b"".join(map(encode_command, commands))])
        replies = []
        for _ in commands:
            try:
                replies.append(self._connection.read_response())
            except ResponseError as error:
                replies.append(error.with_traceback(None))
        return replies

    def read_small(self, keys: Sequence[bytes]) -> dict[bytes, tuple[str, Elements]]:
        """Return the type and the elements of each collection that one short reply holds. `read` reads the others."""
        types = zip(keys, self.pipeline([(b"TYPE", key) for key in keys]), strict=True)
        wanted = [(key, kind.decode(), *FIRST_PAGES[kind]) for key, kind in types if kind in FIRST_PAGES]
        pages = self.pipeline([(name, key, *options) for key, _, _, name, options in wanted])
        found = {}
        for (key, kind, width, _, _), cells in zip(wanted, pages, strict=True):
            if isinstance(cells, Exception):
                continue
            if kind in ("hash", "set"):
                is_complete, cells = cells[0] == b"0", cells[1]
            else:
                is_complete = len(cells) <= SMALL_ELEMENTS * width
            if is_complete and cells:
                found[key] = kind, Elements(zip(*[iter(cells)] * width, strict=True))
        if self._has_field_ttls:
            hashes = {key: [row[0] for row in rows] for key, (kind, rows) in found.items() if kind == "hash"}
            ttls = self.pipeline([(b"HPTTL", key, b"FIELDS", len(names), *names) for key, names in hashes.items()])
            for key, reply in zip(hashes, ttls, strict=True):
                if isinstance(reply, Exception) and "unknown command" in str(reply):
                    self._has_field_ttls = False
                elif isinstance(reply, Exception) or set(reply) != {NO_DEADLINE}:
                    del found[key]
        return found

    def read(self, number: int, key: bytes) -> Entry | Refused | None:
        """Return one state of a collection, or None if the key no longer exists."""
        elements = None
        try:
            for page_size in PAGE_SIZES:
                watched = self._watch(key)
                kind, left_ms = self._call("TYPE", key).decode(), self._call("PTTL", key)
                expires_at = None if left_ms == NO_DEADLINE else time.time() + left_ms / 1000
                if kind == "none" or left_ms == NO_KEY:
                    return None
                kind = "json" if kind == documents.TYPE_NAME else kind
                if kind not in TYPES:
                    return refused_key(number, key, f"fastkv cannot import the type {kind}", self._db)
                reader = CollectionReader(self._call, key, page_size)
                earlier, elements = elements, reader.read(kind)
                is_one_state = reader.was_atomic or is_same_stream(kind, earlier, elements)
                if elements is None:
                    continue
                if is_one_state or (not self._has_changed() if watched else _is_same(earlier, elements)):
                    return Entry(number, key, b"", None, expires_at, False, (), self._db, kind, elements)
        except ReplyError as error:
            return refused_key(number, key, f"Redis refused to read it: {error}", self._db)
        cause = "the collection changed during every attempt to read it; pause its writers, or import an RDB file"
        return refused_key(number, key, cause, self._db)

    def _call(self, *command: Argument) -> Any:
        from redis import ResponseError

        self._connection.send_command(*command)
        try:
            return self._connection.read_response()
        except ResponseError as error:
            raise ReplyError(str(error)) from None

    def _watch(self, key: bytes) -> bool:
        try:
            self._call("UNWATCH")
            self._call("WATCH", key)
        except ReplyError:
            return False
        return True

    def _has_changed(self) -> bool:
        self._call("MULTI")
        return self._call("EXEC") is None


def _is_same(earlier: Elements | None, later: Elements) -> bool:
    """Return whether two reads agree, which is the only sign of one state if Redis denies WATCH."""
    return earlier is not None and all(one == other for one, other in zip_longest(earlier, later))


def _is_collection(reply_to_get: object) -> bool:
    return isinstance(reply_to_get, Exception) and str(reply_to_get).startswith("WRONGTYPE")


@contextmanager
def _redis_errors(url: RedisUrl) -> Iterator[None]:
    """Convert Redis and connection errors to BadImportError, with the likely remedy."""
    from redis import AuthenticationError, RedisError

    try:
        yield
    except (RedisError, ValueError, OSError) as error:
        cause = str(error).rstrip(".")
        if isinstance(error, AuthenticationError):
            cause = f"authentication failed: check the user, and the password in the URL or REDISCLI_AUTH ({cause})"
        elif "CERTIFICATE_VERIFY_FAILED" in cause:
            cause += ". Use a host name that the certificate has, and name its CA with ?ssl_ca_certs=FILE"
        elif url.tls and re.search("WRONG_VERSION|Timeout connecting|handshake", cause):
            cause += ". If the port does not use TLS, write redis://"
        elif re.search("reset by peer|closed by server|CERTIFICATE_REQUIRED|EOF occurred", cause):
            needs = "a client certificate, add ssl_certfile and ssl_keyfile" if url.tls else "TLS, write rediss://"
            cause += f". If the port requires {needs}"
        raise BadImportError(f"{url.address}: {cause}") from None
