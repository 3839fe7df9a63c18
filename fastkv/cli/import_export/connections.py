"""Connects to the nodes' Redis API with the command's TLS options and credentials."""

from fastkv.cli.client_factory import client_tls, credentials, trusted_network
from fastkv.import_export.redis.resp_client import RespClient


def resp_client(endpoints: str, timeout_s: float, *, cluster: str = "") -> RespClient:
    """Return a client, which connects on demand."""
    return RespClient(
        endpoints, timeout_s, cluster=cluster, tls=client_tls(), credentials=credentials(),
        trusted_network=trusted_network(),
    )  # fmt: skip
