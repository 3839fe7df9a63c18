"""No error message or log line contains a part of a secret."""

import logging
import os
import socket
import subprocess
import sys
import traceback
from pathlib import Path

import pytest

import fastkv
from fastkv.client.settings import Settings
from fastkv.config import load_config
from fastkv.config.logging_setup import ConsoleFormatter, JsonFormatter, NodeContext
from fastkv.errors import ConfigError
from fastkv.kv.auth import AuthChangeRefusedError, AuthDocument, apply_change
from fastkv.service.access.audit_log import audited
from fastkv.service.access.authentication import read_first_line
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.support.redaction import redact
from tests.cli.in_process import run

# Every secret below is made of these parts, which occur in no message.
PARTS = ("QZQ", "XJX", "§", "0xa7", "udca7")
TOKEN = "3f9a01c2b7de." + "QZQXJX" * 7
PEM = "-----BEGIN PRIVATE KEY-----\nQZQ\nXJX\n-----END PRIVATE KEY-----"


def assert_no_secret(text: str) -> None:
    assert not [part for part in PARTS if part.lower() in text.lower()], text


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("cannot reach redis://bob:QZQ@host:1/0", "cannot reach redis://***@host:1/0"),
        ("redis://:QZQ/a b@XJX@host", "redis://***@host"),
        ("redis://QZQ@host", "redis://***@host"),
        ("postgresql:/bob:QZQ@host/db: not found", "postgresql:/***@host/db: not found"),
        ("redis://host:1?password=QZQ@XJX", "redis://host:1?password=***"),
        ("unix:///redis.sock?db=1&pass=QZQ", "unix:///redis.sock?db=1&pass=***"),
        ("tcp://host:1?auth=QZQ", "tcp://host:1?auth=***"),
        ("host=db password='QZQ XJX' port=1", "host=db password=*** port=1"),
        (f"no token {TOKEN}", "no token 3f9a01c2b7de.***"),
        (f"cannot read {PEM}: not found", "cannot read ***: not found"),
        ("key not found: user:john@example.com", "key not found: user:john@example.com"),
        ("see http://localhost:8081/console", "see http://localhost:8081/console"),
    ],
)
def test_secrets_are_recognised_by_their_form(text: str, expected: str) -> None:
    assert redact(text) == expected


@pytest.mark.parametrize(
    "setting",
    [
        b"password: *QZQ",
        b"password: !QZQ!XJX a",
        b"password: &QZQ\xc2\xa7",
        b'password: "QZQ\\\xc2\xa7"',
        b"password: |\xc2\xa7",
        b"password: QZQ\xa7",
        b"{password:QZQ}",
        b"{password QZQ}",
        b"{[password, QZQ]: 1}",
        b"password_file: QZQ$XJX",
        b"password_file: ~QZQ",
        b"port: postgresql://bob:QZQ@host/db",
        b"port: bob:QZQ@host",
        b"ssl_mode: require password=QZQ",
    ],
)
def test_configuration_errors_name_the_line_only(tmp_path: Path, setting: bytes) -> None:
    path = tmp_path / "node.yaml"
    path.write_bytes(b"storage:\n  postgres:\n    " + setting + b"\n")
    with pytest.raises(ConfigError, match=r"node\.yaml:3: ") as raised:
        load_config(path, {}, {})
    assert_no_secret(str(raised.value).partition("node.yaml")[2])


@pytest.mark.parametrize(
    "arguments",
    [
        ("get", "k", "--endpoints", "fastkv://bob:QZQ,XJX@127.0.0.1:1"),
        ("get", "k", "--endpoints", "bob:QZQ@127.0.0.1:1", "--json"),
        ("get", "k", "--timeout", TOKEN),
        ("user", "set", "bob", "--password", "QZQ"),
        ("user", "set", "bob", "--password", "--QZQ"),
        ("user", "init", "bob", "QZQ", "XJX", "--json"),
        ("user", "init", "bob"),
        ("config", "check", "--config", "postgresql://bob:QZQ@127.0.0.1/db"),
        ("config", "check", "--host", "bob:QZQ@127.0.0.1"),
    ],
)
def test_command_line_errors(arguments: tuple[str, ...]) -> None:
    result = run(*arguments, stdin=b"QZQ\xa7\n")
    assert result.exit_code == 2
    assert_no_secret(result.output)


def test_a_key_pasted_into_the_configuration(tmp_path: Path) -> None:
    for key in (PEM.replace("\n", "\\n"), "~QZQ"):
        (tmp_path / "node.yaml").write_text(f'tls:\n  key: "{key}"\n')
        result = run("config", "check", "--config", str(tmp_path / "node.yaml"))
        assert "tls.key: invalid value" in result.output
        assert_no_secret(result.output)


def test_client_errors_and_representations() -> None:
    password, endpoint = "QZQ\udca7", "bob:QZQ@127.0.0.1:1"
    with pytest.raises(ValueError, match="not valid UTF-8") as encoding:
        fastkv.AsyncClient("127.0.0.1:1", user="bob", password=password)
    with pytest.raises(ValueError, match="invalid endpoint") as address:
        fastkv.AsyncClient(endpoint)
    for error in (encoding.value, address.value):
        assert_no_secret(repr(error) + "".join(traceback.format_exception(error)))
    assert_no_secret(repr(Settings(credentials=b"Bearer QZQ")))


def test_an_admin_file_that_is_not_utf_8(tmp_path: Path) -> None:
    (tmp_path / "admin").write_bytes(b"alice:QZQ\xa7")
    with pytest.raises(ValueError, match="not valid UTF-8") as raised:
        read_first_line(str(tmp_path / "admin"))
    assert_no_secret(str(raised.value))


def test_removing_a_token_by_its_whole_text(caplog: pytest.LogCaptureFixture) -> None:
    request = {"remove": "token", "name": "t1.QZQ"}
    with pytest.raises(AuthChangeRefusedError, match="before the dot, t1") as raised:
        apply_change(AuthDocument(), request)
    with caplog.at_level(logging.INFO):
        audited(UNRESTRICTED, request, lambda *_: None)(0, {})
    assert "name='t1'" in caplog.text
    assert_no_secret(caplog.text + str(raised.value))


@pytest.mark.parametrize("formatter", [ConsoleFormatter, JsonFormatter])
def test_log_lines_and_tracebacks(formatter: type[ConsoleFormatter | JsonFormatter]) -> None:
    error = OSError("cannot reach https://bob:QZQ@collector")
    record = logging.makeLogRecord({"msg": "%s", "args": (error,), "exc_info": (OSError, error, None), "why": error})
    line = formatter(NodeContext()).format(record)
    assert line.count("https://***@collector") == 3
    assert_no_secret(line)


EXPORT_A_SPAN = """
from fastkv.config import LoggingSettings
from fastkv.config.logging_setup import setup_logging
from fastkv.server.monitoring.tracing import otlp_provider
setup_logging(LoggingSettings(level="debug"), "node-1")
provider = otlp_provider("node-1", "test")
provider.get_tracer("test").start_span("test").end()
provider.shutdown()
"""


@pytest.mark.parametrize("headers", ["Authorization: Bearer QZQ", "a=QZQ;XJX,authorization=QZQ%0AXJX"])
@pytest.mark.integration
def test_tracing_headers_and_urls(headers: str) -> None:
    with socket.socket() as collector:      # bound, but it refuses connections
        collector.bind(("127.0.0.1", 0))
        environment = {
            "OTEL_EXPORTER_OTLP_HEADERS": headers,
            "OTEL_EXPORTER_OTLP_TRACES_ENDPOINT": f"http://127.0.0.1:{collector.getsockname()[1]}/?auth=XJX",
            "OTEL_EXPORTER_OTLP_TIMEOUT": "2",
        }
        command = [sys.executable, "-c", EXPORT_A_SPAN]
        done = subprocess.run(command, env=os.environ | environment, capture_output=True, text=True, check=True)
    assert "Header format invalid" in done.stderr
    assert "export" in done.stderr.partition("Header format invalid")[2].partition("\n")[2]
    assert_no_secret(done.stderr)
