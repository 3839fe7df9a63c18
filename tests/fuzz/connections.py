"""Fuzz targets for the compiled connections, which parse requests and execute them on a bare table."""

import asyncio
import gzip
import socket
from unittest import mock

from h2.connection import H2Connection

from fastkv._core.grpc.call import Call, Endpoint, Handler
from fastkv._core.grpc.connection import GrpcConnection
from fastkv._core.grpc.kv import CommandHandler, RangeHandler
from fastkv._core.grpc.kv_requests import Method
from fastkv.api.etcd.errors import error_of
from fastkv.api.etcd.kv import PROBLEMS
from fastkv.api.etcd.schema import pb
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.version import PROTOCOL_VERSION
from tests.api.etcd.raw import framed
from tests.core.tcp import FRAME_LIMIT, ObservedConnection, Server, run

ITERATIONS = 6
"""Of the event loop: enough to read, execute and reply."""


def converse(connect, data: bytes) -> int:
    """Send bytes to a new connection of a new server, and return the number of applied entries."""
    server = Server()

    async def scenario() -> None:
        near, far = socket.socketpair()
        server.ingress.protocol_version = PROTOCOL_VERSION
        with near:
            near.sendall(data)
            transport, _ = await asyncio.get_running_loop().connect_accepted_socket(lambda: connect(server), far)
            for _ in range(ITERATIONS):
                await asyncio.sleep(0)
            transport.abort()

    run(scenario)
    return server.applied_index


def binary(server: Server) -> ObservedConnection:
    return ObservedConnection(server.outbox, server.ingress, server, hello_limit_bytes=99, output_limit_bytes=1 << 20)


def grpc(server: Server) -> GrpcConnection:
    endpoint = Endpoint(server.ingress, server.outbox, error_of, message_limit_bytes=FRAME_LIMIT)
    for method in (Method.PUT_OP, Method.DELETE_OP, Method.TXN_OP):
        endpoint.handlers[b"/%d" % method] = CommandHandler(method, PROBLEMS, lambda call, _: call.finish())
    endpoint.handlers[b"/range"] = RangeHandler(PROBLEMS, lambda call, _: call.finish())
    owner = mock.Mock(
        input_limit_bytes=1 << 20, receive_budget=server.receive_budget, http_handler=Handler(),
        unknown_method=Call.finish, stream_limit=2048, header_limit_bytes=16 << 10,
    )  # fmt: skip
    connection = GrpcConnection(endpoint, owner, output_limit_bytes=1 << 20)
    connection.trust(UNRESTRICTED)
    return connection


def grpc_calls(transaction: bytes) -> bytes:
    """Return a client's side of a connection with a call of each compiled handler."""
    put, read = pb.PutRequest(key=b"a", value=b"blue", prev_kv=True).SerializeToString(), framed(b"\x0a\1a")
    client = H2Connection()
    client.initiate_connection()
    for method, body in [
        (Method.PUT_OP, b"\1" + framed(gzip.compress(put, mtime=0))[1:]), (Method.TXN_OP, framed(transaction)),
        (Method.DELETE_OP, read), (Method.PUT_OP, framed(put)), ("range", read),
    ]:  # fmt: skip
        stream = client.get_next_available_stream_id()
        headers = {":method": "POST", ":scheme": "http", ":authority": "a", ":path": f"/{method}"}
        headers |= {"content-type": "application/grpc", "grpc-encoding": "gzip", "grpc-timeout": "90S"}
        client.send_headers(stream, list(headers.items()))
        client.send_data(stream, body, end_stream=True)
    return client.data_to_send()
