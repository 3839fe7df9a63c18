"""A TLS echo server and its client."""

import asyncio
import ssl

from fastkv.net.certificates import CertificateFiles, Certificates, common_name


class Echo(asyncio.Protocol):
    """Sends back what it hears, and whom the other side's certificate names."""

    def connection_made(self, transport):
        self.transport = transport

    def data_received(self, data):
        who = common_name(self.transport.get_extra_info("peercert"))
        self.transport.write(data + who.encode())


def certificates(tmp_path, name="node-1"):
    paths = (tmp_path / f"{name}.crt", tmp_path / f"{name}.key", tmp_path / "ca.crt")
    return Certificates(CertificateFiles(*map(str, paths)))


def client_context(tmp_path, name=None):
    context = ssl.create_default_context(cafile=tmp_path / "ca.crt")
    if name is not None:
        context.load_cert_chain(tmp_path / f"{name}.crt", tmp_path / f"{name}.key")
    return context


async def ask(port, data, context=None):
    """What the port answers, until it closes or has answered."""
    reader, writer = await asyncio.open_connection("127.0.0.1", port, ssl=context)
    writer.write(data)
    try:
        return await reader.read(1000)
    finally:
        writer.close()
