"""Each spelling of a Redis address is understood, or refused with its cause and without its password."""

from pathlib import Path

import pytest

from fastkv.client.addresses import Address
from fastkv.import_export.records import BadImportError
from fastkv.import_export.redis.redis_url import RedisUrl, names_server, parse_url

HOST, SOCKET = Address("h", 6379), Path("/run/r.sock")
UNVERIFIED = {"ssl_cert_reqs": "none", "ssl_check_hostname": "false"}


@pytest.fixture(autouse=True)
def without_passwords(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("REDISCLI_AUTH", "VALKEYCLI_AUTH", "FASTKV_SENTINEL_PASSWORD"):
        monkeypatch.delenv(name, raising=False)


@pytest.mark.parametrize(
    ("spellings", "expected"),
    [
        ("redis://h REDIS://h/ valkey://h tcp://h:6379 h:6379 'redis://h' redis://h?ssl=false", RedisUrl(HOST)),
        ("redis://h?family=0 redis://h?dial_timeout=3s&pool_size=9 redis://h?decode_responses=True", RedisUrl(HOST)),
        ("rediss://h valkeys://h tls://h redis+ssl://h redis://h?ssl=true redis://h?tls=1", RedisUrl(HOST, tls=True)),
        ("redis://h/1 redis://h/1/ redis://h/0?db=1 redis://h?database=1 h,defaultDatabase=1", RedisUrl(HOST, db=1)),
        ("redis://h/0 h:6379/0", RedisUrl(HOST, db=0)),
        (":p@localhost:7 localhost:7,password=p", RedisUrl(Address("localhost", 7), password="p")),
        ("redis://[::1]:7 [::1]:7", RedisUrl(Address("::1", 7))),
        (
            "redis://u:p%40s@h redis://u:p@s@h u:p@s@h?ssl=0 tcp://h?user=u&pass=p%40s h,user=u,password=p@s,ssl=False",
            RedisUrl(HOST, username="u", password="p@s"),
        ),
        ("h,password=a+/b=,ssl=True,abortConnect=False", RedisUrl(Address("h", 6380), tls=True, password="a+/b=")),
        (
            "rediss://h?ssl_cert_reqs=CERT_NONE rediss://h/#insecure rediss://h?skip_verify=true "
            "rediss://h?verifyPeer=NONE tls://h?ssl[verify_peer]=0",
            RedisUrl(HOST, tls=True, options=UNVERIFIED),
        ),
        (
            "unix:///run/r.sock?db=2 unix:/run/r.sock?database=2 redis+socket:///run/r.sock?virtual_host=2",
            RedisUrl(SOCKET, db=2),
        ),
    ],
)
def test_spellings(spellings: str, expected: RedisUrl) -> None:
    for text in spellings.split():
        assert (names_server(text), parse_url(text)) == (True, expected), text


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("redis://:QZQ@h/db1", "write 1 instead of 'db1'"),
        *[(f"redis://h{rest}", "must be a number") for rest in ("/1/2", "/-1", "/0/QZQ", "?db=", "/0&password=QZQ")],
        ("redis://h?db=1&database=2", "db has two values"),
        ("redis://h?keyPrefix=QZQ", "unknown option 'keyPrefix'"),
        ("redis://h?password=a&QZQ", "follows the password"),
        ("redis://h?password=a#QZQ", "after a #"),
        *[(f"redis://:1{character}QZQ@h", "percent-encode") for character in "/?#["],
        *[(text, "the port must be") for text in ("redis://u:QZQ", "redis://h:0", "h:99999", "redis://::1")],
        ("redis://h,password=QZQ", "options after a ?"),
        *[(text, "without TLS") for text in ("u:QZQ@h", "QZQ@h:6379", "h:6379,password=QZQ", "u:QZQ@127.example")],
        ("redis://h?ssl=QZQ", "true or false"),
        ("rediss://h?ssl=false", "contradicts"),
        ("redis://h?ssl_cert_reqs=none", "write rediss://"),
        ("rediss://h?ssl_ca_certs=QZQ", "ssl_ca_certs was not found"),
        ("redis-sentinel://QZQ@a,b/0#main", "get-master-addr-by-name"),
        ("redis://h?master_name=main", "get-master-addr-by-name"),
        ("redis://QZQ@a:1,b:2", "several servers"),
        ("https://QZQ@h", "unsupported scheme 'https'"),
        ("unix://run/r.sock", "absolute path"),
        *[(text, "and nothing else") for text in ("redis-cli -h h -a QZQ", "URL=redis://:QZQ@h", "redis:/h")],
    ],
)
def test_errors(text: str, cause: str) -> None:
    assert names_server(text)
    with pytest.raises(BadImportError) as raised:
        parse_url(text)
    assert (cause in str(raised.value), "QZQ" in str(raised.value).upper()) == (True, False), raised.value


def test_a_file_is_not_taken_for_a_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.chdir(tmp_path)
    Path("h:6379").touch()
    assert not any(map(names_server, ("h:6379", "-", "missing.rdb", "dump-12:30.rdb", r"C:\dump.rdb")))


def test_a_sentinel_gets_only_its_own_password(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("VALKEYCLI_AUTH", "secret")
    url = parse_url("redis://h")
    assert (url.of_replica(HOST).password, url.of_sentinel(HOST).password) == ("secret", None)
