"""Settings as people write and save them: each means what it says, or is refused by its cause and its line."""

import os
import pwd
from pathlib import Path
from typing import Any

import pytest

from fastkv.client.addresses import parse_endpoints
from fastkv.config import NodeConfig, load_config
from fastkv.config.parsers import Rule, read_host, read_path
from fastkv.errors import ConfigError

BYTES = Rule(int, "", "bytes", minimum=0, maximum=1 << 50)
MILLISECONDS = Rule(int, "", "ms", minimum=0, maximum=10**9)
SECONDS = Rule(int, "", "s", minimum=0, maximum=10**9)
ITEMS = Rule(int, "", "items", minimum=0, maximum=10**9)
TRUTH = Rule(bool, "")
LEVEL = Rule(str, "", choices=("info", "read-index", "warning"), aliases={"warn": "warning"})
TEXT = Rule(str, "")


def load(tmp_path: Path, content: str | bytes, **environ: str) -> NodeConfig:
    path = tmp_path / "c.yaml"
    path.write_bytes(content if isinstance(content, bytes) else content.encode())
    return load_config(path, environ, {})


@pytest.mark.parametrize(
    ("rule", "text", "value"),
    [
        (BYTES, "67108864", 1 << 26), (BYTES, "64MiB", 1 << 26), (BYTES, "64 mib", 1 << 26), (BYTES, "64Mi", 1 << 26),
        (BYTES, "64MB", 64_000_000), (BYTES, "1.5GiB", 3 << 29), (BYTES, "4kB", 4000), (BYTES, "12B", 12),
        (BYTES, "0x1000", 4096), (BYTES, "2G", 2 * 10**9), (BYTES, "100m", 10**8), (BYTES, "500k", 500_000),
        (BYTES, "2gb", 2 * 10**9), (BYTES, "129e6", 129_000_000), (BYTES, "1.34217728e+08", 1 << 27),
        (BYTES, "1.1Gi", 1_181_116_007), (BYTES, ".5Gi", 1 << 29), (BYTES, "1Pi", 1 << 50),
        (SECONDS, "1h30m", 5400), (SECONDS, "5m0s", 300), (MILLISECONDS, "1m0.5s", 60_500), (MILLISECONDS, "2000µs", 2),
        (MILLISECONDS, "0300", 300), (MILLISECONDS, "1_000", 1000), (MILLISECONDS, "+5", 5), (MILLISECONDS, "5s", 5000),
        (MILLISECONDS, "500ms", 500), (MILLISECONDS, "0.5s", 500), (MILLISECONDS, "2min", 120_000),
        (SECONDS, "5s", 5), (SECONDS, "2000ms", 2), (SECONDS, "1h", 3600), (SECONDS, "1d", 86_400),
        (ITEMS, " 12\r", 12), (ITEMS, "'12'", 12),
        (TRUTH, "Yes", True), (TRUTH, "on", True), (TRUTH, "1", True), (TRUTH, "OFF", False), (TRUTH, "0", False),
        (LEVEL, "INFO", "info"), (LEVEL, "Warn", "warning"), (LEVEL, "read_index", "read-index"),
        (TEXT, '"a b"', "a b"), (TEXT, "\ufeffa\u00a0", "a"), (TEXT, "0123", "0123"),
        (Rule(str, "", read=read_host), "[::1]", "::1"),
        (Rule(str, "", read=read_path), "./a~b", "./a~b"),
    ],
)  # fmt: skip
def test_text_is_parsed_by_its_setting_s_type(rule: Rule, text: str, value: Any) -> None:
    read = rule.parse(text)
    assert read == value
    assert type(read) is rule.kind


@pytest.mark.parametrize(
    ("rule", "text", "reason"),
    [
        (SECONDS, "1h30", "as in 30s"), (SECONDS, "1h-5m", "as in 30s"), (BYTES, "1Gi512Mi", "as in 64MiB"),
        (BYTES, "64Mbit", "as in 64MiB or 64MB"), (BYTES, "5s", "as in 64MiB"), (BYTES, "0.5B", "an integer"),
        (MILLISECONDS, "5:00", "as in 500ms or 5s"), (MILLISECONDS, "1,000", "an integer"),
        (SECONDS, "500ms", "an integer"), (ITEMS, "5s", "an integer"), (ITEMS, "1e3", "an integer"),
        (ITEMS, "٣", "an integer"), (ITEMS, "0x", "an integer"), (ITEMS, "0b12", "an integer"),
        (ITEMS, "9" * 100, "an integer"), (TRUTH, "maybe", "true or false"), (LEVEL, "in", "one of info"),
        (TEXT, "“a”", "the quotation mark “"), (TEXT, "'a", "the quotation mark '"),
        (TEXT, "a\rb", "control character"), (TEXT, " ", "non-empty"), (TEXT, '""', "non-empty"),
        (Rule(str, "", read=read_path), "~nobody-of-that-name/x", "the home directory of an unknown user"),
        (Rule(str, "", read=read_path), "$HOME/data", "contains a variable"),
        (Rule(str, "", read=read_path), "/srv/${NAME}", "contains a variable"),
    ],
)  # fmt: skip
def test_ambiguous_or_foreign_syntax_is_refused(rule: Rule, text: str, reason: str) -> None:
    with pytest.raises(ValueError, match=reason):
        rule.parse(text)


def test_a_file_s_values_are_not_retyped(tmp_path: Path) -> None:
    config = load(
        tmp_path,
        "cluster: {name: 0123, bootstrap_id: 010, nodes: {010: 'localhost:9001'}}\n"
        "raft: {election_timeout_ms: 0300}\n"
        "storage: {memtable_bytes: 32MiB}\n"
        "backup: {archive_dir: off}\n"
        "security: {insecure: yes}\n",
    )
    assert (config.cluster.name, config.node_id, config.raft.election_timeout_ms) == ("0123", "010", 300)
    assert (config.storage.memtable_bytes, config.backup.archive_dir) == (32 << 20, "off")
    assert config.security.insecure is True


def test_a_cluster_keeps_the_name_that_its_data_has(tmp_path: Path) -> None:
    assert load(tmp_path, "cluster: {name: ' shop '}").cluster.name == " shop "


def test_a_variable_is_read_as_a_file_is(tmp_path: Path) -> None:
    environ = {
        "RAFT_NODE_ID": "n\r", "KV_DATA_DIR": '"./data"', "KV_RAFT_PORT": "'9101'", "KV_JOIN": "1",
        "KV_LOG_LEVEL": "WARN", "KV_HOST": " LocalHost ",
    }
    config = load_config(None, environ, {})
    assert (config.node_id, config.data_dir, config.server.raft_port) == ("n", Path("data/n"), 9101)
    assert config.cluster.join is True
    assert config.logging.level == "warning"
    file = tmp_path / "c.yaml"
    file.write_text("logging: {level: error}")
    assert load_config(None, {"KV_CONFIG": f'"{file}"'}, {}).logging.level == "error"


def test_a_tilde_is_the_home_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HOME", str(tmp_path))
    assert load(tmp_path, "cluster: {data_dir: ~/d}").data_dir == tmp_path / "d" / "node-1"
    assert load_config(None, {}, {"data_dir": Path("~/d")}).data_dir == tmp_path / "d" / "node-1"
    user = pwd.getpwuid(os.getuid())
    assert load_config(None, {"KV_DATA_DIR": f"~{user.pw_name}"}, {}).cluster.data_dir == Path(user.pw_dir)


def test_data_in_a_directory_that_is_called_like_the_text_is_not_left_behind(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("HOME", str(tmp_path / "mine"))
    monkeypatch.chdir(tmp_path)
    Path("~/d").mkdir(parents=True)
    message = r"--data-dir: '~/d' expands to .*/mine/d, but a directory named '~/d' exists: move"
    with pytest.raises(ConfigError, match=message):
        load_config(None, {}, {"data_dir": "~/d"})


def test_localhost_has_many_spellings(tmp_path: Path) -> None:
    for host in ("LOCALHOST", "localhost.", "[::1]", '"127.0.0.1 "'):
        assert load(tmp_path, f"server:\n  host: {host!r}").server.host
    own = load(tmp_path, "cluster: {nodes: {a: 'LocalHost:9001'}}")
    assert own.server.host == "127.0.0.1"


# -- files as editors save them --------------------------------------------------------------------------------------

NAMED = 'cluster:\n  name: "München"\n'


@pytest.mark.parametrize("encoding", ["utf-8", "utf-8-sig", "utf-16", "utf-32"])
@pytest.mark.parametrize("end", ["\n", "\r\n", "\r"])
def test_a_file_in_unicode_is_read(tmp_path: Path, encoding: str, end: str) -> None:
    assert load(tmp_path, NAMED.replace("\n", end).encode(encoding)).cluster.name == "München"


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (NAMED.encode("cp1252"), ":2: the byte 0xfc is not valid UTF-8: save the file as UTF-8"),
        (b"\xef\xbb\xbf" + NAMED.encode("cp1252"), ":2: the byte 0xfc is not valid UTF-8"),
        (NAMED.encode("utf-16") + b"x", ":3: the byte 0x78 is not valid UTF-16"),
        ("raft:\n".encode("utf-16-le"), ":1: contains the control character 0x00"),
        (b"raft:\n\theartbeat_timeout_ms: 20", ":2: not valid YAML: a tab indents the line: use spaces"),
        ("cluster:\n  name:\u00a0shop\n  join: true".encode(), ":2: contains a no-break space (U+00A0): use a"),
        (b"cluster:\n  data_dir: \xe2\x80\x9c/srv\xe2\x80\x9d", ":2: cluster.data_dir: '“/srv”' begins or ends"),
        (b'cluster: {name: "a\\0b"}', ":1: cluster.name: 'a\\x00b' contains a NUL byte"),
        (b'{"cluster": {"name": "\\ud83d"}}', ":1: cluster.name: contains an unpaired surrogate"),
    ],
)
def test_what_cannot_be_read_is_named_with_its_line(tmp_path: Path, content: bytes, reason: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(tmp_path, content)
    assert str(caught.value).startswith(f"{tmp_path}/c.yaml{reason}")


@pytest.mark.parametrize(
    "content",
    [
        '{\n\t"cluster": {\t"name": "shop" },\n\t"raft": {}\n}\n',
        "cluster:\t# whose\n  name:\tshop\t# the shop's\n\t# and more\n\t\nraft:\n",
    ],
)
def test_a_tab_is_a_space_where_it_does_not_indent(tmp_path: Path, content: str) -> None:
    assert load(tmp_path, content).cluster.name == "shop"


PASTED = """\
cluster:
  data_dir: /srv/fastkv  # the parent
  nodes: {node-1: "localhost:9001"}
server:
  host: 127.0.0.1
raft:
  election_timeout_ms: 500
"""


@pytest.mark.parametrize("character", ["\u00a0", "\u202f", "\u3000", "\u200b", "\u2060", "\u00ad", "\u202a", "\ufeff"])
@pytest.mark.integration
def test_an_invisible_character_anywhere_is_harmless_or_named(tmp_path: Path, character: str) -> None:
    expected, named = load(tmp_path, PASTED), 0
    for position, replaced in enumerate(PASTED):
        rests = [PASTED[position:]]
        rests += [PASTED[position + 1 :]] if replaced == " " else []
        for text in (PASTED[:position] + character + rest for rest in rests):
            try:
                outcome: NodeConfig | str = load(tmp_path, text)
            except ConfigError as error:
                outcome, named = str(error), named + 1
            assert outcome == expected or f"(U+{ord(character):04X})" in str(outcome), (text, outcome)
    assert named > len(PASTED) // 2


@pytest.mark.parametrize(
    ("content", "reason"),
    [
        ("cluster:\n\u00a0\u00a0name: shop", ":2: contains a no-break space (U+00A0): use a normal space"),
        ("cluster:\n  name:\u00a0shop", ":2: contains a no-break space (U+00A0): use a normal space"),
        ("cluster:\n  name\uff1a shop", ":2: contains a fullwidth colon (U+FF1A): use the ASCII character :"),
        ("cluster:\n  n\u0430me: shop", "a cyrillic small letter a (U+0430): use ASCII; did you mean 'name'?"),
        ("raft:\n  reads: read\u2013index", "an en dash (U+2013): use the ASCII character -"),
        ("cluster:\n  nodes:\n    node\u20111: a:9001", "a non-breaking hyphen (U+2011)"),
        ("cluster:\n  nodes:\n    a: kv\u20131:9001", "an en dash (U+2013)"),
        ("# a\u00a0comment\ncluster: {name: '\u00a0'", ":2: not valid YAML"),
    ],
)
def test_a_lookalike_in_a_file_is_named(tmp_path: Path, content: str, reason: str) -> None:
    with pytest.raises(ConfigError) as caught:
        load(tmp_path, content)
    assert reason in str(caught.value)


@pytest.mark.parametrize(
    ("name", "value", "character"),
    [
        ("KV_HOST", "127.0.0.1\u200e", "200E"), ("KV_HTTP_PORT", "8\u00a0081", "00A0"),
        ("KV_HTTP_PORT", "\uff18081", "FF18"), ("RAFT_NODE_ID", "node\u20131", "2013"),
        ("KV_DATA_DIR", "\u202a/srv/fastkv", "202A"), ("KV_DB_NAME", "fast\u00adkv", "00AD"),
        ("KV_LOG_LEVEL", "inf\u043e", "043E"), ("\ufeffKV_DATA_DIR", "/srv", "FEFF"), ("KV_JOIN\u00a0", "1", "00A0"),
    ],
)  # fmt: skip
def test_a_lookalike_in_a_variable_is_named(name: str, value: str, character: str) -> None:
    with pytest.raises(ConfigError, match=rf"^[A-Z_]+: .*\(U\+{character}\)"):
        load_config(None, {name: value}, {})


def test_a_lookalike_in_an_endpoint_is_named() -> None:
    with pytest.raises(ValueError, match=r"a zero width space \(U\+200B\): delete it"):
        parse_endpoints("a:9001,\u200bb:9001")


def test_such_characters_work_where_they_can_be_intended(tmp_path: Path) -> None:
    (existing := tmp_path / "my\u00a0data").mkdir()
    text = f'# a\u00a0b\ncluster:\n  name: "a\u00a0#b"\n  data_dir: {existing}\nlimits:\n  value_bytes: 1\u00a0MiB\n'
    config = load(tmp_path, text)
    assert (config.cluster.name, config.cluster.data_dir, config.limits.value_bytes) == ("a\u00a0#b", existing, 1 << 20)


def test_json_s_escapes(tmp_path: Path) -> None:
    assert load(tmp_path, b'{"cluster": {"name": "\\ud83d\\ude00\\/"}}').cluster.name == "😀/"


# -- nothing in a file -------------------------------------------------------------------------------------------------


def test_a_named_node_with_an_empty_file_does_not_bootstrap_a_cluster(tmp_path: Path) -> None:
    assert load(tmp_path, "# later\n") == NodeConfig(), "a single node without a name is what it is without a file"
    data = tmp_path / "data"
    for content in ("", "# later\n", "raft:\n"):
        with pytest.raises(ConfigError, match="node-2 would bootstrap a new cluster"):
            load(tmp_path, content, RAFT_NODE_ID="node-2", KV_DATA_DIR=str(data))
    assert load(tmp_path, "", RAFT_NODE_ID="node-2", KV_JOIN="yes").cluster.join
    (data / "node-2").mkdir(parents=True)
    assert load(tmp_path, "", RAFT_NODE_ID="node-2", KV_DATA_DIR=str(data)).node_id == "node-2", "it has begun already"
