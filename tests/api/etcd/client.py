"""A blocking gRPC client of etcd's API, for fastkv and for a real etcd."""

from __future__ import annotations

import grpc

from fastkv.api.etcd.schema import METHODS

TIMEOUT_S = 60


class EtcdClient:
    """`client.call("KV/Put", key=b"k")` returns the response, or raises grpc.RpcError."""

    def __init__(self, url, credentials=None):
        target = url.partition("://")[2]
        options = [("grpc.max_receive_message_length", -1), ("grpc.enable_http_proxy", 0)]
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
