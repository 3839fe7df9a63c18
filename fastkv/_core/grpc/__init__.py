"""The compiled part of the etcd API: gRPC over libnghttp2, and the frequent protobuf messages."""
