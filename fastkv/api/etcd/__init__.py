"""etcd's v3 API, over gRPC and the JSON gateway.

`server.py` accepts connections. `schema.py` describes the messages and methods, and each of etcd's services has a
module whose `handlers(context)` implements them. `_core/grpc/` has the transport and the frequent messages.
"""
