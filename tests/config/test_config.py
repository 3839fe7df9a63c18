"""What a node's configuration may say, which source wins, and that every error names the place and what is allowed."""

import re
from collections.abc import Callable
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fastkv.config import HostPort, NodeAddress, NodeConfig, is_loopback, load_config, parse_host_port
from fastkv.config.fields import rules
from fastkv.config.loader import ENVIRONMENT, VARIABLES
from fastkv.config.parsers import Rule
from fastkv.config.settings import GIB, KIB, MIB, SECTIONS
from fastkv.errors import ConfigError

ROOT = Path(__file__).parents[2]
THREE = """\
cluster:
  name: "three"
  nodes:
    node-1: "localhost:9001"
    node-2: {raft: "localhost:9002"}
    node-3: {raft: "localhost:9003", http: "127.0.0.1:80"}
"""


Write = Callable[[str], Path]


@pytest.fixture
def write(tmp_path: Path) -> Write:
    def write(text: str) -> Path:
        path = tmp_path / "c.yaml"
        path.write_text(text)
        return path

    return write


# -- what it means ---------------------------------------------------------------------------------------------------


def test_without_anything_it_is_one_durable_node_on_this_machine() -> None:
    config = load_config(None, {}, {})
    assert config == NodeConfig()
    assert config.node_id == "node-1"
    assert config.data_dir == Path("data/node-1")
    assert (config.server.host, config.server.http_port, config.server.raft_port) == ("127.0.0.1", 8081, 9001)
    assert config.cluster.nodes == {"node-1": NodeAddress(HostPort("127.0.0.1", 9001), HostPort("127.0.0.1", 8081))}


def test_the_cluster_file_is_what_users_were_promised() -> None:
    config = load_config(ROOT / "config/multi-node-cluster.yaml", {"RAFT_NODE_ID": "node-2"}, {})
    assert config.cluster.name == "distributed-kv-cluster"
    assert config.cluster.bootstrap_id == "node-1"
    assert config.data_dir == Path("data/cluster/node-2")
    assert [str(node.raft) for node in config.cluster.nodes.values()] == [f"localhost:900{i}" for i in (1, 2, 3)]
    assert [node.http.port for node in config.cluster.nodes.values()] == [8081, 8082, 8083]
    assert (config.raft.election_timeout_ms, config.raft.heartbeat_timeout_ms) == (100, 25)
    assert (config.server.host, config.server.raft_port, config.server.http_port) == ("127.0.0.1", 9002, 8082)
    assert config.logging.level == "info"


def test_the_single_node_file_is_the_default_written_out() -> None:
    assert load_config(ROOT / "config/single-node.yaml", {}, {}) == NodeConfig()


def test_an_http_address_that_is_not_given_is_beside_the_raft_port(write: Write) -> None:
    nodes = load_config(write(THREE), {}, {"node_id": "node-1"}).cluster.nodes
    assert nodes["node-2"].http == HostPort("localhost", 8082)
    assert nodes["node-3"].http == HostPort("127.0.0.1", 80)


def test_the_first_node_calls_the_first_election_unless_another_is_named(write: Write) -> None:
    assert load_config(write(THREE), {}, {"node_id": "node-2"}).cluster.bootstrap_id == "node-1"
    named = THREE.replace("cluster:", "cluster:\n  bootstrap_id: node-3")
    assert load_config(write(named), {}, {"node_id": "node-2"}).cluster.bootstrap_id == "node-3"


def test_flag_over_environment_over_file_over_default(write: Write) -> None:
    path = write("logging: {level: warning}")
    assert load_config(None, {}, {}).logging.level == "info"
    assert load_config(path, {}, {}).logging.level == "warning"
    assert load_config(None, {"KV_CONFIG": str(path)}, {}).logging.level == "warning"
    assert load_config(path, {"KV_LOG_LEVEL": "error"}, {}).logging.level == "error"
    assert load_config(path, {"KV_LOG_LEVEL": "error"}, {"log_level": "debug"}).logging.level == "debug"
    assert load_config(path, {"KV_LOG_LEVEL": ""}, {"log_level": None}).logging.level == "warning"


def test_a_pin_below_the_oldest_version_says_to_finalize_first(tmp_path: Path) -> None:
    (path := tmp_path / "pinned.yaml").write_text("cluster: {protocol_version: 10}")
    for sources in (path, {}, {}), (None, {"KV_PROTOCOL_VERSION": "10"}, {}), (None, {}, {"protocol_version": "10"}):
        with pytest.raises(ConfigError, match=r"(?i)protocol.version.*from 11 to 12; finalize first"):
            load_config(*sources)


def test_every_variable_has_its_effect() -> None:
    environ = {
        "RAFT_NODE_ID": "solo", "KV_DATA_DIR": "/tmp/x", "KV_HTTP_PORT": "8000", "KV_RAFT_PORT": "9000",
        "KV_HOST": "127.0.0.2", "KV_LOG_LEVEL": "debug", "KV_LOG_FORMAT": "json", "KV_JOIN": "true",
        "KV_PROTOCOL_VERSION": "11", "KV_ETCD_PORT": "2379", "KV_REDIS_CLUSTER_PORT": "7000",
    }
    assert {*environ, "KV_CONFIG"} == set(ENVIRONMENT.values())
    config = load_config(None, environ, {})
    assert config.data_dir == Path("/tmp/x/solo")
    assert (config.server.host, config.server.raft_port, config.server.http_port) == ("127.0.0.2", 9000, 8000)
    assert (config.server.etcd_port, config.server.redis_cluster_port) == (2379, 7000)
    assert (config.logging.level, config.logging.format) == ("debug", "json")
    assert config.cluster.bootstrap_id == "solo"
    assert config.cluster.join
    assert config.cluster.protocol_version == 11


def test_a_variable_overrides_pop_recovery(write: Write) -> None:
    path = write("server: {redis_pop_recovery: true}\n")
    assert load_config(path, {}, {}).server.redis_pop_recovery
    assert not load_config(path, {"KV_REDIS_POP_RECOVERY": "off"}, {}).server.redis_pop_recovery


@pytest.mark.parametrize(
    ("variable", "value", "problem"),
    [
        ("KV_ADVERTISE_HOST", "kv1.example.com:9001", "use one without a port"),
        ("KV_ADVERTISE_HOST", "https://kv1", "not a valid host name"),
        ("KV_ADVERTISE_HOST", "[::]", "not an address that clients can connect to"),
        ("KV_HTTP_ADVERTISE_ADDRESS", "https://kv1:443", "use HOST:PORT or auto"),
        ("KV_REDIS_ADVERTISE_ADDRESS", "kv1.example.com", "use HOST:PORT or auto"),
        ("KV_REDIS_ADVERTISE_ADDRESS", "redis://kv1:6379", "use HOST:PORT or auto"),
        ("KV_REDIS_ADVERTISE_ADDRESS", "0.0.0.0:6379", "not an address that clients can connect to"),
        ("KV_REDIS_CLUSTER_ADVERTISE_ADDRESS", "kv1:7000", "requires server.redis_cluster_port"),
        ("KV_SENTINEL_ADVERTISE_ADDRESS", "kv1:26379", "requires server.sentinel_port"),
        ("KV_REDIS_CLUSTER_PORT", "9001", "already uses port 9001"),
    ],
)
def test_invalid_addresses_for_redis_clients_are_rejected(variable: str, value: str, problem: str) -> None:
    with pytest.raises(ConfigError, match=f"{variable}: .*{problem}"):
        load_config(None, {variable: value}, {})


def test_a_node_may_listen_on_another_port_than_the_one_it_is_reached_by(write: Write) -> None:
    path = write(THREE + "server: {raft_port: 7001}\n")
    config = load_config(path, {}, {"node_id": "node-1"})
    assert (config.server.raft_port, config.server.http_port) == (7001, 8081)
    assert config.cluster.nodes["node-1"].raft.port == 9001
    flagged = load_config(path, {}, {"node_id": "node-1", "raft_port": 9101})
    assert (flagged.server.raft_port, flagged.cluster.nodes["node-1"].raft.port) == (9101, 9101)


def test_port_overrides_are_what_the_other_nodes_are_told(write: Write) -> None:
    path = write(THREE)
    one = load_config(path, {}, {"node_id": "node-1", "raft_port": 9101})
    assert one.cluster.nodes["node-1"] == NodeAddress(HostPort("localhost", 9101), HostPort("localhost", 8181))
    three = load_config(path, {}, {"node_id": "node-3", "raft_port": 9103})
    assert three.cluster.nodes["node-3"].http.port == 80, "an address that is written out is not derived"
    assert three.cluster.nodes["node-1"].raft.port == 9001


# -- what is refused -------------------------------------------------------------------------------------------------

BAD_FILES = {
    "raft:\n  election_timout_ms: 100": (2, "election_timout_ms", "did you mean 'election_timeout_ms'"),
    "rafts: {}": (1, "rafts", "did you mean 'raft'"),
    "\n\nfoo: 1": (3, "foo", "allowed: cluster, server, raft, storage, limits, history, logging, security"),
    "raft:\n  election_timeout_ms: 0": (2, "raft.election_timeout_ms: '0'", "from 15 to 600000 ms"),
    "raft:\n  election_timeout_ms: yes": (2, "raft.election_timeout_ms: 'yes'", "an integer"),
    "raft:\n  election_timeout_ms: 99.5": (2, "99.5", "an integer"),
    "raft:\n  election_timeout_ms: fast": (2, "'fast'", "an integer"),
    "raft:\n  election_timeout_ms:": (2, "the value is missing", "an integer"),
    "raft:\n  election_timeout_ms: [1]": (2, "raft.election_timeout_ms", "expected a single value"),
    "raft:\n  heartbeat_timeout_ms: 30\n  election_timeout_ms: 89": (3, ": 89 ", "heartbeat_timeout_ms, which is 90"),
    "raft:\n  heartbeat_timeout_ms: 40": (2, "raft.election_timeout_ms: 100", "which is 120"),
    "raft: 5": (1, "raft", "expected a mapping"),
    "- raft": (1, "", "expected a mapping"),
    "raft: {": (1, "", "not valid YAML"),
    "raft: {}\nraft: {}": (2, "raft", "duplicate key, first defined at"),
    "logging:\n  level: loud": (2, "logging.level: 'loud'", "one of debug, info, warning, error"),
    "logging:\n  level: 3": (2, "logging.level: '3'", "one of"),
    "storage:\n  segment_bytes: 65537": (2, "65537", "from 65536 to 1073741824 bytes, a multiple of 4096"),
    "security: {insecure: 2}": (1, "security.insecure: '2'", "true or false"),
    "cluster: {name: ''}": (1, "cluster.name: ''", "non-empty"),
    f"cluster: {{name: {'x' * 129}}}": (1, "cluster.name", "at most 128"),
    "cluster:\n  nodes:\n    a: localhost": (3, "cluster.nodes.a: 'localhost'", '"host:port"'),
    "cluster:\n  nodes:\n    a: localhost:0": (3, "cluster.nodes.a: 'localhost:0'", "1 to 65535"),
    "cluster:\n  nodes:\n    a: localhost:900": (3, "900 - 920", "set it explicitly, as in"),
    "cluster:\n  nodes:\n    a: {http: 'localhost:80'}": (3, "cluster.nodes.a", "`raft: \"host:port\"` is missing"),
    "cluster:\n  nodes:\n    a: {raft: 'localhost:9001', htp: 'localhost:80'}": (3, "htp", "did you mean 'http'"),
    "cluster:\n  nodes:\n    a: localhost:9001\n    b: localhost:9001": (4, "localhost:9001", "an address of a"),
    "cluster:\n  nodes:\n    a/b: localhost:9001": (3, "'a/b'", "letters, digits"),
    "cluster:\n  nodes:\n    ..: localhost:9001": (3, "'..'", "beginning with a letter"),
    "cluster:\n  nodes: {}": (2, "cluster.nodes", "at least one node"),
    "cluster:\n  bootstrap_id: b\n  nodes:\n    a: localhost:9001": (2, "'b'", "allowed: a"),
    "cluster:\n  nodes:\n    a: localhost:9001\n    b: localhost:9002": (2, "RAFT_NODE_ID", "one of a, b"),
    "cluster:\n  nodes:\n    a: kv.example:9001": (2, "'kv.example'", "insecure: true"),
    "server:\n  host: 9001": (2, "server.host: '9001'", "the port is a separate setting"),
    "cluster:\n  nodes:\n    a: 9001": (3, "cluster.nodes.a: '9001'", '"host:port"'),
    "cluster:\n  nodes:\n    a: 9001:8081": (3, "cluster.nodes.a: '9001:8081'", '"host:port"'),
    "server:\n  host: 0.0.0.0": (2, "server.host: '0.0.0.0'", "insecure: true"),
    "limits:\n  client_frame_bytes: 1048576": (2, "limits.client_frame_bytes", "limits.value_bytes"),
    "limits:\n  http_body_bytes: 1024": (2, "limits.http_body_bytes", "limits.value_bytes"),
    "limits:\n  peer_frame_bytes: 1048576": (2, "limits.peer_frame_bytes", "16 x raft.max_append_bytes"),
    "raft:\n  max_uncommitted_bytes: 1048576": (2, "raft.max_uncommitted_bytes", "16 x raft.max_append_bytes"),
    "raft:\n  max_append_bytes: 8388608\n  max_uncommitted_bytes: 64MiB": (3, "uncommitted", "16 x raft.max_append"),
}


@pytest.mark.parametrize("text", BAD_FILES)
def test_a_bad_file_is_refused_by_line_key_value_and_what_is_allowed(text: str, write: Write) -> None:
    line, what, allowed = BAD_FILES[text]
    path = write(text)
    with pytest.raises(ConfigError) as error:
        load_config(path, {}, {})
    message = str(error.value)
    assert message.startswith(f"{path}:{line}: "), message
    assert what in message
    assert allowed in message
    assert "\n" not in message


@pytest.mark.parametrize("variable", ["KV_HTTP_PORT", "KV_RAFT_PORT"])
def test_the_address_of_a_neighbouring_service_is_no_setting(variable: str) -> None:
    """Kubernetes sets KV_HTTP_PORT in every pod beside a Service called kv-http; Docker does for a link."""
    assert load_config(None, {variable: "tcp://10.96.0.7:80"}, {}) == load_config(None, {}, {})


@pytest.mark.parametrize(
    ("environ", "flags", "start"),
    [
        ({"KV_HTTP_PORT": "http"}, {}, "KV_HTTP_PORT: 'http' is invalid: must be an integer from 1 to 65535"),
        ({"KV_RAFT_PORT": "65536"}, {}, "KV_RAFT_PORT: '65536' is invalid: must be an integer from 1 to 65535"),
        ({}, {"raft_port": 80}, "--raft-port: a port below 921 requires --http-port"),
        ({}, {"log_level": "x"}, "--log-level: 'x' is invalid: must be one of debug"),
        ({"KV_LOG_FORMAT": "xml"}, {}, "KV_LOG_FORMAT: 'xml' is invalid: must be one of console, json"),
        ({"RAFT_NODE_ID": "a b"}, {}, "RAFT_NODE_ID: 'a b' is not a valid node ID"),
        ({}, {"host": "10.0.0.1"}, "--host: server.host: '10.0.0.1' can be reached from other machines"),
        ({"KV_HOST": "::"}, {}, "KV_HOST: server.host: '::' can be reached from other machines"),
        ({}, {"raft_port": 9001, "http_port": 9001}, "the binary and HTTP ports of node-1 are both 9001"),
        ({"KV_CONFIG": "/no/such/file"}, {}, "cannot read the configuration /no/such/file: No such file"),
    ],
)
def test_a_bad_variable_or_flag_is_named(environ: dict[str, str], flags: dict[str, object], start: str) -> None:
    with pytest.raises(ConfigError, match="^" + re.escape(start)):
        load_config(None, environ, flags)


def test_an_unknown_node_is_refused_with_the_known_ones(write: Write) -> None:
    with pytest.raises(ConfigError, match=r"^RAFT_NODE_ID: unknown node 'node-4'.*allowed: node-1, node-2, node-3"):
        load_config(write(THREE), {"RAFT_NODE_ID": "node-4"}, {})


def test_another_host_is_allowed_once_insecure_mode_is_explicit(write: Write) -> None:
    config = load_config(write("security: {insecure: true}"), {}, {"host": "0.0.0.0"})
    assert config.server.host == "0.0.0.0"


def test_what_loopback_is() -> None:
    assert all(is_loopback(host) for host in ("localhost", "127.0.0.1", "127.1.2.3", "::1"))
    assert not any(is_loopback(host) for host in ("0.0.0.0", "::", "10.0.0.1", "example.org", "localhost.example.org"))


@given(st.sampled_from(["localhost", "10.0.0.1", "::1", "a-b.c"]), st.integers(1, 65535))
def test_an_address_reads_back_as_it_is_written(host: str, port: int) -> None:
    address = HostPort(host, port)
    assert parse_host_port(str(address)) == address


@given(st.text(max_size=20))
def test_any_text_is_an_address_or_none(text: str) -> None:
    address = parse_host_port(text)
    assert address is None or (address.host and 1 <= address.port <= 65535)


@given(st.binary(max_size=200))
def test_any_bytes_are_a_configuration_or_a_config_error(tmp_path_factory: pytest.TempPathFactory, data: bytes) -> None:
    path = tmp_path_factory.getbasetemp() / "any.yaml"
    path.write_bytes(data)
    try:
        load_config(path, {}, {})
        said = str(path)
    except ConfigError as error:
        said = str(error)
    assert str(path) in said


# -- every setting ---------------------------------------------------------------------------------------------------

SETTINGS = [(section, key, rule) for section, kind in SECTIONS.items() for key, rule in rules(kind).items()]


@pytest.mark.parametrize(("section", "key", "rule"), SETTINGS, ids=[f"{s}.{k}" for s, k, _ in SETTINGS])
def test_a_default_keeps_its_own_rule(section: str, key: str, rule: Rule) -> None:
    default = getattr(NodeConfig().section(section), key)
    assert default is None or rule.check(default) == default
    if rule.kind is int:
        assert rule.unit, "a number without a unit is a riddle"
        for beyond in (rule.minimum - rule.multiple, rule.maximum + rule.multiple):
            with pytest.raises(ValueError, match=f"from {rule.minimum} to {rule.maximum}"):
                rule.check(beyond)


@pytest.fixture(scope="module")
def attributes_in_use() -> set[str]:
    sources = set((ROOT / "fastkv").rglob("*.py")) - set((ROOT / "fastkv/config").rglob("*.py"))
    return {name for path in sources for name in re.findall(r"\.(\w+)", path.read_text())}


@pytest.mark.parametrize(("section", "key"), [(section, key) for section, key, _ in SETTINGS])
def test_no_setting_is_without_a_reader(section: str, key: str, attributes_in_use: set[str]) -> None:
    assert key in attributes_in_use, f"{section}.{key} changes nothing"


# -- the page about it -----------------------------------------------------------------------------------------------


def _shown(value: object, unit: str) -> str:
    if unit == "bytes" and isinstance(value, int):
        for size, name in ((GIB, "GiB"), (MIB, "MiB"), (KIB, "KiB")):
            if value >= size and value % size == 0:
                return f"{value} ({value // size} {name})"
    return str(value).lower() if isinstance(value, bool) else str(value)


def test_the_page_has_no_setting_that_the_code_lacks() -> None:
    page = (ROOT / "docs/configuration.md").read_text()
    named = set(re.findall(r"^\| `([a-z_.]+\.[a-z_]+)` \|", page, re.MULTILINE))
    assert named == {f"{section}.{key}" for section, key, _ in SETTINGS} | {"cluster.data_dir", "cluster.nodes"}
    assert all(f"`{variable}`" in page for variable in [*ENVIRONMENT.values(), *VARIABLES])


@pytest.mark.parametrize(
    ("text", "expected_kib"),
    [
        ("limits: {connections: 100}", (65_536, 131_072, 131_072)),
        ("limits: {client_frame_bytes: 2MiB}", (1984, 2048, 131_072)),
        ("limits: {http_body_bytes: 1MiB}", (1024, 131_072, 1024)),
        ("limits: {peer_frame_bytes: 18MiB}", (1984, 4096, 8192)),
        ("raft: {max_uncommitted_bytes: 26MiB}", (10_176, 10_240, 10_240)),
        ("limits: {value_bytes: 2MiB, peer_frame_bytes: 20MiB}", (2048, 4096, 8192)),
    ],
)
def test_default_size_limits_fit_the_other_settings(tmp_path, monkeypatch, text, expected_kib):
    monkeypatch.setattr("fastkv.config.memory_budget.usable_bytes", lambda: 8 * GIB)
    (path := tmp_path / "limits.yaml").write_text(text)
    limits = load_config(path, {}, {}).limits
    assert (limits.value_bytes >> 10, limits.client_frame_bytes >> 10, limits.http_body_bytes >> 10) == expected_kib
