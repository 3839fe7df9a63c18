"""One interface to all APIs, so that a scenario is written once.

A failed request raises the class of `fastkv.errors` that docs/failures.md gives for the API's error, with the API's own
text. Unlike the adapters of `fastkv.chaos`, these clients use one node, and add no retries that could hide an error.
"""

import json
from abc import ABC, abstractmethod
from base64 import b64decode
from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager, ExitStack, closing, contextmanager
from http.client import HTTPConnection, HTTPException, HTTPSConnection
from urllib.parse import quote

import grpc
import redis
from google.protobuf import json_format

from fastkv import Transaction, errors
from fastkv._core.codes import Status
from fastkv.api.etcd.schema import METHODS, pb
from fastkv.chaos.workloads.etcd_adapter import why_unavailable
from tests.api.etcd.client import etcd_client
from tests.api.etcd.watch_stream import WatchStream
from tests.framework.clients import TIMEOUT_S, User, binary_client, login_of, redis_client, subscribed, tls_context
from tests.framework.cluster import Node

RAW = {"Content-Type": "application/octet-stream"}


class Api(ExitStack, ABC):
    """A client of one node, for one thread. Each subclass also has `send`, for any request of its own API."""

    retry_s: float | None = None
    """How long fastkv's library, which retries by itself, does so in `get` and `put`."""

    def __init__(self, node: Node, user: User = None, timeout_s: float = TIMEOUT_S) -> None:
        super().__init__()
        self.node, self.login, self.timeout_s = node, login_of(node, user), timeout_s
        self._open()

    def __repr__(self) -> str:
        return f"{type(self).__name__}@{self.node.node_id}"

    @abstractmethod
    def _open(self) -> None: ...

    @abstractmethod
    def get(self, key: str, *, stale: bool = False) -> bytes | None: ...

    @abstractmethod
    def put(self, key: str, value: bytes, *, ttl_s: int | None = None) -> None: ...

    @abstractmethod
    def delete(self, key: str) -> bool:
        """Delete a key, and return whether it existed."""

    @abstractmethod
    def keys(self, prefix: str) -> list[str]:
        """Return the keys with this prefix, in order."""

    @abstractmethod
    def transact(self, steps: Mapping[str, str | None]) -> list[str | None]:
        """Atomically write the keys that have a value, and return the values of the others."""

    @abstractmethod
    def watch(self, prefix: str) -> AbstractContextManager[Iterator[tuple[str, bool]]]:
        """Start a watch, which yields the key of each later change, and whether that change was a put."""


class Binary(Api):
    def _open(self):
        self._kv = self.enter_context(binary_client(self.node, self.login, timeout=self.timeout_s))

    def send(self, call):
        return call(self._kv)

    def get(self, key, *, stale=False):
        return self._kv.get(key, consistency="stale" if stale else "linearizable", timeout=self.retry_s).value

    def put(self, key, value, *, ttl_s=None):
        self._kv.put(key, value, ttl=ttl_s, timeout=self.retry_s)

    def delete(self, key):
        return self._kv.delete(key)

    def keys(self, prefix):
        return [item.key.decode() for item in self._kv.scan(prefix, keys_only=True)]

    def transact(self, steps):
        transaction = Transaction()
        for key, value in steps.items():
            transaction.put(key, value) if value else transaction.get(key)
        self._kv.commit(transaction)
        return [item.text for item in _reads(steps, transaction.results)]

    @contextmanager
    def watch(self, prefix):
        with self._kv.watch(prefix=prefix) as changes:
            yield ((change.key.decode(), change.kind == "put") for change in changes)


class Http(Api):
    def _open(self):
        self._connection = _http_connection(self, self.node.http_port)

    def send(self, request, body=None, headers=None):
        """Send `METHOD TARGET` with a body of bytes or JSON. Return the document, or None for a missing key."""
        headers = self.login.headers | (RAW if isinstance(body, bytes) else {}) | (headers or {})
        with _exchange(self._connection, request, body, headers) as response:
            is_json = response.headers.get_content_type() == "application/json"
            return self._check(json.load(response)) if is_json else response.read()

    @staticmethod
    def _check(document):
        if document.get("code") == "KEY_NOT_FOUND":
            return None
        if "code" in document:
            raise errors.error_for(Status[document["code"]], document["error"])
        return document

    def get(self, key, *, stale=False):
        item = self.send(f"GET /kv/{quote(key)}{'?consistency=stale' * stale}")
        return item and (b64decode(item["value_base64"]) if "value_base64" in item else item["value"].encode())

    def put(self, key, value, *, ttl_s=None):
        self.send(f"PUT /kv/{quote(key)}" + (f"?ttl={ttl_s}" if ttl_s else ""), value)

    def delete(self, key):
        return bool(self.send(f"DELETE /kv/{quote(key)}"))

    def keys(self, prefix):
        pages = [self.send(f"GET /kv?prefix={quote(prefix)}&keys_only")]
        while cursor := pages[-1]["cursor"]:
            pages.append(self.send(f"GET /kv?cursor={quote(cursor)}"))
        return [item["key"] for page in pages for item in page["items"]]

    def transact(self, steps):
        then = [{"put": {"key": key, "value": value}} if value else {"get": key} for key, value in steps.items()]
        return [item["value"] for item in _reads(steps, self.send("POST /txn", {"then": then})["results"])]

    @contextmanager
    def watch(self, prefix):
        headers = self.login.headers | {"Accept": "application/x-ndjson"}
        connection = _http_connection(self, self.node.http_port)
        with closing(connection), _exchange(connection, f"GET /watch?prefix={quote(prefix)}", None, headers) as stream:
            lines = (self._check(json.loads(line)) for line in stream)
            next(lines)
            yield ((line["key"], line["kind"] == "put") for line in lines if "key" in line)


REDIS_ERRORS = {
    "NOPERM": errors.PermissionDenied, "NOAUTH": errors.Unauthenticated, "WRONGPASS": errors.Unauthenticated,
    "LOADING": errors.NotDone, "NOTDONE": errors.NotDone, "UNCERTAIN": errors.OutcomeUnknown,
    "OOM": errors.QuotaExceeded, "MISCONF": errors.NoSpace,
}  # fmt: skip


class Redis(Api):
    def _open(self):
        self._redis = self.enter_context(redis_client(self.node, self.login, socket_timeout=self.timeout_s))

    @contextmanager
    def _translated(self):
        try:
            yield
        except redis.RedisError as error:
            other = errors.RequestError if isinstance(error, redis.ResponseError) else errors.OutcomeUnknown
            raise REDIS_ERRORS.get(error.status_code, other)(str(error)) from error

    def send(self, words, *arguments):
        with self._translated():
            return self._redis.execute_command(*words.split(), *arguments)

    def get(self, key, *, stale=False):
        with ExitStack() as mode:
            if stale:
                self.send("READONLY")
                mode.callback(self.send, "READWRITE")
            return self.send("GET", key)

    def put(self, key, value, *, ttl_s=None):
        self.send("SET", key, value, *(("EX", ttl_s) if ttl_s else ()))

    def delete(self, key):
        return bool(self.send("DEL", key))

    def keys(self, prefix):
        with self._translated():
            return [key.decode() for key in sorted(self._redis.scan_iter(f"{prefix}*", 1000))]

    def transact(self, steps):
        with self._translated(), self._redis.pipeline() as transaction:
            for key, value in steps.items():
                transaction.set(key, value) if value else transaction.get(key)
            return [value and value.decode() for value in _reads(steps, transaction.execute())]

    @contextmanager
    def watch(self, prefix):
        client, pattern = redis_client(self.node, self.login), f"__keyspace@0__:{prefix}*"
        with self._translated(), subscribed(client, pattern, kind="psubscribe") as subscriber:
            events = (each for each in subscriber.listen() if each["data"] != b"expire")    # a part of SET EX
            yield ((each["channel"].decode().partition(":")[2], each["data"] == b"set") for each in events)


ETCD_ERRORS = {
    errors.PermissionDenied: ("permission denied",),
    errors.Unauthenticated: ("user name is empty", "invalid auth token", "authentication failed", "authenticate again",
                             "certificate required", "requires TLS"),
    errors.NotDone: ("no leader", "server stopped", "too many requests", "revision of auth store is old"),
    errors.QuotaExceeded: ("database space exceeded",),     # also for a full disk
    errors.OutcomeUnknown: ("request timed out",),
    errors.RequestError: ("etcdserver: ", "fastkv: "),
}  # fmt: skip


def _etcd_error(text: str) -> errors.FastKVError:
    kinds = (kind for kind, parts in ETCD_ERRORS.items() if any(part in text for part in parts))
    return next(kinds, errors.OutcomeUnknown)(text)


class Etcd(Api):
    """A client of gRPC. With a password it logs in once, and keeps that token."""

    _login_token = None

    def _open(self):
        self._etcd = self.enter_context(etcd_client(self.node, self.login))

    def _token(self):
        if self.login.password and not self._login_token:
            request = pb.AuthenticateRequest(name=self.login.name, password=self.login.password)
            self._login_token = self._call("Auth/Authenticate", request, None).token
        return self._login_token or self.login.token

    def _call(self, method, request, token):
        try:
            return self._etcd.stub(method)(request, self.timeout_s, [("token", token)] if token else ())
        except grpc.RpcError as error:
            raise _etcd_error(error.details()) from error

    def _watch_responses(self, fields, token):
        with WatchStream(self._etcd, [("token", token)] if token else ()) as stream:
            stream.send(create_request=fields)
            try:
                yield from stream
            except grpc.RpcError as error:
                raise _etcd_error(error.details()) from error

    def send(self, method, fields):
        return self._call(method, METHODS[method].request(**fields), self._token())

    def get(self, key, *, stale=False):
        items = self.send("KV/Range", {"key": key.encode(), "serializable": stale}).kvs
        return items[0].value if items else None

    def put(self, key, value, *, ttl_s=None):
        lease = ttl_s and self.send("Lease/LeaseGrant", {"TTL": ttl_s}).ID
        self.send("KV/Put", {"key": key.encode(), "value": value, "lease": lease})

    def delete(self, key):
        return bool(self.send("KV/DeleteRange", {"key": key.encode()}).deleted)

    def keys(self, prefix):
        return [item.key.decode() for item in self.send("KV/Range", _range_of(prefix) | {"keys_only": True}).kvs]

    def transact(self, steps):
        success = [
            {"request_put": {"key": key, "value": value.encode()}} if value else {"request_range": {"key": key}}
            for key, value in zip(map(str.encode, steps), steps.values(), strict=True)
        ]
        reads = _reads(steps, self.send("KV/Txn", {"success": success}).responses)
        return [next((item.value.decode() for item in read.response_range.kvs), None) for read in reads]

    @contextmanager
    def watch(self, prefix):
        def events_of(response):
            if response.canceled:
                raise _etcd_error(response.cancel_reason)
            return [(event.kv.key.decode(), event.type == pb.EventType.PUT) for event in response.events]

        with closing(self._watch_responses(_range_of(prefix), self._token())) as responses:
            events_of(next(responses))
            yield (event for response in responses for event in events_of(response))


class Gateway(Etcd):
    """A client of etcd's JSON gateway."""

    def _open(self):
        self._connection = _http_connection(self, self.node.etcd_port)

    def _encode(self, request):
        return json.dumps(json_format.MessageToDict(request, preserving_proto_field_name=True)).encode()

    def _post(self, connection, method, request, token):
        body = self._encode(request)
        headers = {"Authorization": token} if token else {}
        with _exchange(connection, f"POST /v3/{METHODS[method].route}", body, headers) as response:
            for document in map(json.loads, response):
                if "error" in document:
                    raise _etcd_error(str(document["error"]))
                yield json_format.ParseDict(document.get("result", document), METHODS[method].response())

    def _call(self, method, request, token):
        (response,) = self._post(self._connection, method, request, token)
        return response

    def _watch_responses(self, fields, token):
        with closing(_http_connection(self, self.node.etcd_port)) as connection:
            yield from self._post(connection, "Watch/Watch", pb.WatchRequest(create_request=fields), token)


def _reads(steps, results):
    return [result for value, result in zip(steps.values(), results, strict=True) if not value]


def _range_of(prefix):
    return {"key": prefix.encode(), "range_end": (prefix[:-1] + chr(ord(prefix[-1]) + 1)).encode()}


def _http_connection(client, port):
    tls = {"context": tls_context(client.node, client.login)} if client.node.tls else {}
    connection = (HTTPSConnection if tls else HTTPConnection)("127.0.0.1", port, timeout=client.timeout_s, **tls)
    return client.enter_context(closing(connection))


@contextmanager
def _exchange(connection, request, body, headers):
    """Send an HTTP request, and yield its response. After a failure, the next request reconnects."""
    try:
        connection.request(*request.split(), json.dumps(body).encode() if isinstance(body, dict) else body, headers)
        with connection.getresponse() as response:
            yield response
    except (OSError, HTTPException) as error:
        connection.close()
        raise errors.OutcomeUnknown(repr(error)) from error


HAS_ETCD = why_unavailable() is None
"""The short tier does not require libnghttp2."""
APIS: list[type[Api]] = [Binary, Http, Redis, *((Etcd, Gateway) if HAS_ETCD else ())]


@contextmanager
def every_api(*nodes: Node, user: User = None) -> Iterator[list[Api]]:
    """Yield a client of each API at each node, for scenarios that are too expensive to repeat for each."""
    with ExitStack() as stack:
        yield [stack.enter_context(api(node, user)) for node in nodes for api in APIS]
