"""Parses the address of a Redis server, as the clients of Redis and Valkey spell it.

Errors quote only text that cannot be part of a password, because one unescaped character can put it anywhere.
"""

import os
import re
from dataclasses import dataclass, field, replace
from pathlib import Path
from urllib.parse import SplitResult, parse_qsl, quote, unquote, urlencode, urlsplit

from fastkv.client.addresses import Address
from fastkv.import_export.records import BadImportError

DEFAULT_PORT = 6379
DOTNET_TLS_PORT = 6380
SCHEMES = {
    **dict.fromkeys(("redis", "tcp"), "redis"),
    **dict.fromkeys(("rediss", "tls", "ssl", "redis+ssl", "redis+tls"), "rediss"),
    **dict.fromkeys(("unix", "socket", "redis+unix", "redis+socket", "redis-socket"), "unix"),
}
"""Each spelling, in which `valkey` may replace `redis`, and that of redis-py."""
OPTIONS = {
    "db": "database defaultdatabase virtualhost dbindex",
    "username": "user",
    "password": "pass auth",
    "sentinel_username": "",
    "sentinel_password": "",
    "ssl": "tls usessl usetls",
    "insecure": "skipverify insecureskipverify",
    "ssl_cert_reqs": "verifypeer sslverifypeer",
    "ssl_check_hostname": "sslverifypeername",
    "ssl_ca_certs": "cacert sslcafile",
    "ssl_ca_path": "cacertdir",
    "ssl_certfile": "cert ssllocalcert",
    "ssl_keyfile": "key ssllocalpk",
    "client_name": "name connectionname",
    "protocol": "",
    "socket_timeout": "",
    "socket_connect_timeout": "",
    "socket_keepalive": "",
}
"""The options that have an effect, and their other names in lower case without punctuation."""
TUNING = re.compile(
    r".*(timeout|retry|retries|pool|idle|keepalive|conns|connections|buffersize).*|lib(rary)?(name|version)|family"
    r"|connmax.*|maxconnage|healthcheckinterval|socketreadsize|(decode|legacy)responses|encoding(errors)?|persistent"
    r"|abortconnect|allowadmin|lazyconnect|enable(readycheck|offlinequeue)|tcpnodelay|sslprotocols|clientclass"
)
"""Options that only tune another client, and are ignored."""
TLS_FILES = ("ssl_ca_certs", "ssl_ca_path", "ssl_certfile", "ssl_keyfile")
TRUE, FALSE = ("true", "t", "yes", "y", "on", "1"), ("false", "f", "no", "n", "off", "0")
VERIFY_MODES = {
    **dict.fromkeys(("none", *FALSE), "none"),
    **dict.fromkeys(("required", "full", "ca", "2", *TRUE), "required"),
    "optional": "optional",
}
FORM = "expected redis://HOST:PORT/DATABASE, or rediss:// for TLS"
ESCAPING = "Pass a password in REDISCLI_AUTH, or percent-encode its special characters"
SENTINEL = "it names Sentinels. Pass the primary, which `SENTINEL get-master-addr-by-name NAME` shows"
SEVERAL = "it names several servers. Pass the primary; for a Redis Cluster, import from each with --allow-partial"

_SCHEME = re.compile(r"([a-z][a-z0-9+.-]*)://|(unix):(?=/)", re.IGNORECASE)
_ADDRESS = re.compile(r"://|^(unix|rediss?|valkeys?):|^(redis|valkey)-cli |:.*@|^[^/]*(:\d+($|[/?,])|,\s*\w+=)", re.I)


@dataclass(frozen=True, slots=True)
class RedisUrl:
    """How to connect to a server."""

    address: Address | Path
    tls: bool = False
    db: int | None = None
    username: str | None = field(default=None, repr=False)
    password: str | None = field(default=None, repr=False)
    sentinel_username: str | None = None
    sentinel_password: str | None = field(default=None, repr=False)
    protocol: int | None = None
    options: dict[str, str] = field(default_factory=dict, repr=False)
    """The other options, for redis-py."""

    def for_redis_py(self) -> str:
        """Return the address and the other options as a URL."""
        if isinstance(self.address, Path):
            return f"unix://{quote(os.fsencode(self.address))}?{urlencode(self.options)}"
        return f"{'rediss' if self.tls else 'redis'}://{self.address}?{urlencode(self.options)}"

    def of_replica(self, address: Address) -> RedisUrl:
        """Return how to connect to a replica of this server."""
        return replace(self, address=address, db=None)

    def of_sentinel(self, address: Address) -> RedisUrl:
        """Return how to connect to a Sentinel. Any client can announce one, so it does not get Redis' password."""
        return replace(self.of_replica(address), username=self.sentinel_username, password=self.sentinel_password)


def names_server(text: str) -> bool:
    """Return whether an argument is meant as the address of a server, valid or not, rather than as a file."""
    return Path(text).is_socket() if os.path.exists(text) else bool(_ADDRESS.search(text))


def parse_url(text: str) -> RedisUrl:
    """Parse an address, and take missing passwords from the environment. Raises BadImportError."""
    scheme, parts, pairs, tls_port = _split(text)
    options = _name_options(pairs)
    states_transport = bool(scheme) or "ssl" in options
    tls = _boolean("ssl", options.pop("ssl")) if "ssl" in options else scheme == "rediss"
    if scheme == ("unix" if tls else "rediss"):
        raise _invalid("the option ssl contradicts the scheme")
    _normalize_tls(options, tls=tls)
    address: Address | Path
    if scheme == "unix":
        if not parts.path or parts.hostname not in (None, "localhost"):
            raise _invalid("a socket needs an absolute path, as in unix:///run/redis.sock")
        address, path = Path(unquote(parts.path)), ""
    else:
        address = Address(parts.hostname or "localhost", parts.port or (tls_port if tls else DEFAULT_PORT))
        path = unquote(parts.path).strip("/")
    db = _database(path) if path else None
    username, password = options.pop("username", None), options.pop("password", None)
    password = password or os.environ.get("REDISCLI_AUTH") or os.environ.get("VALKEYCLI_AUTH")
    url = RedisUrl(
        address,
        tls,
        db=_database(options.pop("db")) if "db" in options else db,     # as in redis-py, go-redis and Lettuce
        username=unquote(parts.username or "") or username,
        password=unquote(parts.password or "") or password,
        sentinel_username=options.pop("sentinel_username", None),
        sentinel_password=options.pop("sentinel_password", None) or os.environ.get("FASTKV_SENTINEL_PASSWORD"),
        protocol=_protocol(options.pop("protocol")) if "protocol" in options else None,
        options=options,
    )
    has_secret = url.password or url.username or url.sentinel_password      # a lone name is tried as a password
    if has_secret and not states_transport and isinstance(address, Address) and not address.is_loopback:
        raise _invalid("the password would be sent without TLS: write rediss://, or redis:// on a trusted network")
    return url


def _split(text: str) -> tuple[str, SplitResult, list[tuple[str, str]], int]:
    """Return the scheme (empty if there is none), the parts, the options, and the default port with TLS."""
    text = re.sub(r"""^(["'])(.*)\1$""", r"\2", text.strip())      # some readers of environment files keep quotes
    pairs, tls_port = [], DEFAULT_PORT
    if match := _SCHEME.match(text):
        scheme, rest = _scheme(match[1] or match[2]), text[match.end() :]
    elif os.path.exists(text):
        scheme, rest = "unix", quote(os.fsencode(Path(text).absolute()))
    elif re.match(r"[^,]*(\s|:/)", text):
        raise _invalid(f"{FORM}, and nothing else")
    else:       # .NET and Azure append options: HOST:PORT,ssl=True
        scheme, (rest, *others) = "", re.split(r",\s*(?=\w+=)", text.rstrip(","))
        pairs = [(name, value) for name, _, value in (other.partition("=") for other in others)]
        tls_port = DOTNET_TLS_PORT
    try:
        parts = urlsplit(f"//{rest}")
        if "@" in parts.query + parts.fragment + ("" if scheme == "unix" else parts.path):
            raise _invalid(f"it has an @ after a /, ? or #. {ESCAPING}")
        host = parts.netloc.rpartition("@")[2]
        if re.search(r"[=&\s]", host):
            raise _invalid(f"{FORM}, with any options after a ?")
        if re.search("[,;]", host):
            raise _invalid(SEVERAL)
        is_valid = parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid:
        raise _invalid(f"the port must be from 1 to 65535, and only an IPv6 address goes in brackets. {ESCAPING}")
    if parts.fragment == "insecure":
        pairs.append(("insecure", "true"))
    elif parts.fragment:
        raise _invalid(f"it has text after a #. {ESCAPING}")
    return scheme, parts, pairs + parse_qsl(parts.query, keep_blank_values=True), tls_port


def _scheme(text: str) -> str:
    name = text.lower().replace("valkey", "redis")
    if name in SCHEMES:
        return SCHEMES[name]
    if "sentinel" in name or "cluster" in name:
        raise _invalid(SENTINEL if "sentinel" in name else SEVERAL)
    raise _invalid(f"unsupported scheme {text!r}: {FORM}. To import a file, pass its path, or pipe it to `import -`")


def _name_options(pairs: list[tuple[str, str]]) -> dict[str, str]:
    """Return the options that have an effect, under the names in OPTIONS. Refuse unknown ones."""
    names = {other: name for name, others in OPTIONS.items() for other in (name.replace("_", ""), *others.split())}
    options: dict[str, str] = {}
    for given, value in pairs:
        bare = re.sub(r"[\W_]", "", given.lower())
        if name := names.get(bare) or (given if given.startswith("ssl_") else None):
            if (value or name in ("db", "ssl")) and options.setdefault(name, value) != value:
                raise _invalid(f"the option {name} has two values")
        elif bare in ("sentinelmasterid", "mastername", "servicename", "addr"):
            raise _invalid(SEVERAL if bare == "addr" else SENTINEL)
        elif not TUNING.fullmatch(bare):
            if any("password" in earlier for earlier in options):
                raise _invalid(f"an unknown option follows the password. {ESCAPING}")
            raise _invalid(f"unknown option {given[:40]!r}: remove it, or use one of {', '.join(OPTIONS)}")
    return options


def _normalize_tls(options: dict[str, str], *, tls: bool) -> None:
    """Rewrite the TLS options as redis-py expects them."""
    if _boolean("insecure", options.pop("insecure", "false")):
        options["ssl_cert_reqs"] = "none"
    if not tls and any(name.startswith("ssl_") for name in options):
        raise _invalid("it has TLS options, but does not use TLS: write rediss://")
    if mode := options.get("ssl_cert_reqs", "").lower().removeprefix("ssl.").removeprefix("cert_"):
        if mode not in VERIFY_MODES:
            raise _invalid("the option ssl_cert_reqs must be required, optional or none")
        options["ssl_cert_reqs"] = VERIFY_MODES[mode]
        if mode == "ca" or VERIFY_MODES[mode] == "none":
            options["ssl_check_hostname"] = "false"
    for name in TLS_FILES:
        if name in options and ("\0" in options[name] or not os.access(options[name], os.R_OK)):
            raise _invalid(f"the file in the option {name} was not found, or is not readable")


def _database(text: str) -> int:
    if re.fullmatch("[0-9]{1,9}", text):
        return int(text)
    named = re.fullmatch("(?i)(?:db|database)[=/]?([0-9]{1,9})", text)
    example = f"write {named[1]} instead of {text!r}" if named else "write /1, or omit it to read all databases"
    raise _invalid(f"the database must be a number: {example}")


def _protocol(text: str) -> int:
    if not re.fullmatch("(?i)(resp)?[23]", text):
        raise _invalid("the option protocol must be 2 or 3")
    return int(text[-1])


def _boolean(name: str, text: str) -> bool:
    if text.lower() not in TRUE + FALSE:
        raise _invalid(f"the option {name} must be true or false")
    return text.lower() in TRUE


def _invalid(cause: str) -> BadImportError:
    return BadImportError(f"invalid Redis address: {cause}")
