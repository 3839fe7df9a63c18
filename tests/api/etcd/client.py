"""A blocking gRPC client of etcd's API, for fastkv and for a real etcd."""

from pathlib import Path

import grpc

from fastkv.api.etcd import auth
from fastkv.api.etcd.schema import METHODS
from tests.framework.clients import ANONYMOUS, PASSWORD, tls_files

TIMEOUT_S = 60


class EtcdClient:
    """`client.call("KV/Put", key=b"k")` returns the response, or raises grpc.RpcError."""

    def __init__(self, url, credentials=None, **options):
        target = url.partition("://")[2]
        options |= {"max_receive_message_length": -1, "enable_http_proxy": 0}
        options = [(f"grpc.{name}", value) for name, value in options.items()]
        if credentials is None:
            self.channel = grpc.insecure_channel(target, options)
        else:
            self.channel = grpc.secure_channel(target, credentials, options)

    def __enter__(self):
        return self

    def __exit__(self, *error):
        self.channel.close()

    def stub(self, name):
        """Return grpcio's callable for a method, for streams and futures."""
        method = METHODS[name]
        kind = "_".join("stream" if each else "unary" for each in (method.streams_requests, method.streams_responses))
        return getattr(self.channel, kind)(method.path, method.request.SerializeToString, method.response.FromString)

    @staticmethod
    def request(name, /, **fields):
        return METHODS[name].request(**fields)

    def keep_alive(self, lease):
        """Renew a lease once, and return its TTL; 0 if it has expired."""
        name = "Lease/LeaseKeepAlive"
        (response,) = self.stub(name)(iter([self.request(name, ID=lease)]), timeout=TIMEOUT_S)
        return response.TTL

    def call(self, name, /, metadata=(), **fields):
        return self.stub(name)(self.request(name, **fields), timeout=TIMEOUT_S, metadata=metadata)


def etcd_client(node, login=ANONYMOUS, **options):
    """Return a client with a connection of its own, which reconnects quickly and presents the login's certificate."""
    credentials = None
    if node.tls:
        ca, *own = (Path(file).read_bytes() for file in tls_files(node, login))
        credentials = grpc.ssl_channel_credentials(ca, *reversed(own))
    defaults = {"use_local_subchannel_pool": 1, "initial_reconnect_backoff_ms": 100, "max_reconnect_backoff_ms": 200}
    return EtcdClient(node.etcd_url, credentials, **defaults | options)


def error_of(client, method, token=None, **fields):
    """Make a call, and return its error or None. Like etcd's clients, retry if it crosses a change of permissions."""
    for _ in range(10):
        try:
            client.call(method, [("token", token)] if token else (), **fields)
        except grpc.RpcError as error:
            if error.details() != auth.OLD_REVISION.text:
                return error.code().value[0], error.details()
        else:
            return None
    return auth.OLD_REVISION


def log_in(client, name, password=PASSWORD):
    return client.call("Auth/Authenticate", name=name, password=password).token
