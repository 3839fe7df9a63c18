"""Options and parameter types that several commands share."""

import math
import os
from collections.abc import Callable
from pathlib import Path
from typing import Any

import click

DEFAULT_ENDPOINTS = "localhost:9001,localhost:9002,localhost:9003"
LONGEST_TTL_S = 36_600 * 86_400
DATABASE = click.IntRange(min=0, max=254)
LEASE_ID = click.IntRange(min=1, max=(1 << 63) - 1)


def check_endpoints(context: click.Context, parameter: click.Parameter, value: str) -> str:
    """Validate a comma-separated list of addresses and return it unchanged."""
    from fastkv.client.addresses import parse_endpoints

    try:
        parse_endpoints(value)
    except ValueError as error:
        raise click.BadParameter(str(error), context, parameter) from None
    return value


class NumberRange(click.FloatRange):
    """A float range that rejects `nan`, which click's own type accepts."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Convert an argument to a number."""
        number = float(super().convert(value, param, ctx))
        if math.isnan(number):
            self.fail(f"{value!r} is not a number.", param, ctx)
        return number


class Seconds(NumberRange):
    """A number of seconds, or a duration with a unit, such as `500ms` or `1m30s`."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Convert an argument to seconds."""
        return super().convert(_convert_unit(value, "s"), param, ctx)


class Quantity(click.IntRange):
    """An integer in a unit of `UNIT_FAMILIES`, which may be written with another unit, such as `4KiB`."""

    def __init__(self, unit: str, minimum: int, maximum: int | None = None) -> None:
        super().__init__(minimum, maximum)
        self._unit = unit

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> int:
        """Convert an argument to an integer."""
        return int(super().convert(_convert_unit(value, self._unit), param, ctx))


def _convert_unit(value: Any, unit: str) -> Any:
    """Rewrite a quantity as a plain number of `unit`. Return anything else unchanged, for click to check."""
    if not isinstance(value, str) or value.isdigit():
        return value
    from fastkv.config.parsers import parse_quantity

    number = parse_quantity(value.strip(), unit)
    return value if number is None else f"{number.normalize():f}"


def parse_duration(text: str, *, allow_zero: bool = False) -> float:
    """Parse a duration such as `30s`, `5min` or `1.5` into seconds. Raises ValueError if it is invalid."""
    from fastkv.config.parsers import parse_quantity

    seconds = parse_quantity(text.strip(), "s")
    if seconds is None or not 0 <= seconds <= LONGEST_TTL_S or not (seconds or allow_zero):
        least = "" if allow_zero else "above 0 and "
        raise ValueError(f"invalid duration {text!r}: expected {least}at most 100 years, as in 30s, 500ms or 5min")
    return float(seconds)


class Duration(click.ParamType):  # type: ignore[type-arg]  # generic in later versions of click only
    """A human-readable duration, converted to seconds."""

    name = "duration"

    def __init__(self, *, allow_zero: bool = False) -> None:
        self._allow_zero = allow_zero

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> float:
        """Convert an argument to seconds."""
        try:
            return value if isinstance(value, float) else parse_duration(value, allow_zero=self._allow_zero)
        except ValueError as error:
            self.fail(f"{error}.", param, ctx)


class NonEmptyPath(click.Path):
    """A path that must not be empty. click's own type treats an empty string as the working directory."""

    def __init__(self, **what: bool) -> None:
        super().__init__(path_type=Path, **what)

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        """Convert an argument to a path."""
        if not os.fspath(value):
            self.fail("the path must not be empty.", param, ctx)
        return super().convert(value, param, ctx)


_endpoints = click.option(
    "--endpoints",
    callback=check_endpoints,
    metavar="HOST:PORT,…",
    envvar="FASTKV_ENDPOINTS",
    show_envvar=True,
    default=DEFAULT_ENDPOINTS,
    show_default=True,
    help="Binary protocol addresses of the cluster's nodes. One reachable node is enough.",
)


def store_in_context(context: click.Context, parameter: click.Parameter, value: str | int | None) -> None:
    """Store an option in the context for `client_factory`, so that commands need not pass it along."""
    assert parameter.name is not None
    context.meta[f"fastkv.{parameter.name}"] = value


_tls_options = (
    click.option(
        "--ca", "ca_file", metavar="FILE", envvar="FASTKV_CA", show_envvar=True, expose_value=False,
        callback=store_in_context, help="Use TLS and verify nodes against this CA bundle. Pass `system` to use the "
        "system trust store.",
    ),
    click.option(
        "--cert", "cert_file", metavar="FILE", envvar="FASTKV_CERT", show_envvar=True, expose_value=False,
        callback=store_in_context, help="The client certificate, if the nodes require one.",
    ),
    click.option(
        "--key", "key_file", metavar="FILE", envvar="FASTKV_CERT_KEY", show_envvar=True, expose_value=False,
        callback=store_in_context, help="The client certificate's private key, if it is in a separate file.",
    ),
    click.option(
        "--trusted-network", is_flag=True, envvar="FASTKV_TRUSTED_NETWORK", show_envvar=True, expose_value=False,
        callback=store_in_context, help="Send passwords and tokens without TLS, even beyond loopback.",
    ),
)  # fmt: skip


def tls_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --ca, --cert, --key and --trusted-network, which `client_factory` reads."""
    for option in reversed(_tls_options):
        command = option(command)
    return command


def endpoints_option(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add --endpoints and the TLS options."""
    return _endpoints(tls_options(command))


def db_option(text: str = "The number of the database. [default: 0]") -> Callable[..., Any]:
    """Return the option --db, which `client_factory` reads."""
    return click.option(
        "--db", type=DATABASE, metavar="N", envvar="FASTKV_DB", show_envvar=True, expose_value=False,
        callback=store_in_context, help=text,
    )  # fmt: skip


timeout_option = click.option(
    "--timeout",
    "timeout_s",
    type=Seconds(min=0, min_open=True),
    default=5.0,
    show_default=True,
    metavar="SECONDS",
    help="How long to wait for a result, including retries.",
)
json_option = click.option("--json", "as_json", is_flag=True, help="Print results and errors as JSON.")
consistency_option = click.option(
    "--consistency",
    type=click.Choice(["linearizable", "lease", "stale"]),
    default="linearizable",
    show_default=True,
    help="The read consistency level. stale reads one node's local state without contacting the others.",
)
revision_option = click.option(
    "--revision",
    type=click.IntRange(min=1, max=(1 << 64) - 1),
    metavar="N",
    help="Read at this past revision, which must still be in the history.",
)
ttl_option = click.option(
    "--ttl",
    "ttl_s",
    type=Duration(),
    metavar="TIME",
    help="Expire the key after this time, such as 30s or 5min.",
)
lease_option = click.option(
    "--lease",
    type=LEASE_ID,
    metavar="ID",
    help="Attach the key to this lease, so that it expires with the lease.",
)
config_option = click.option(
    "--config",
    type=NonEmptyPath(dir_okay=False),
    help="Configuration file (YAML). Also KV_CONFIG.",
)
data_dir_option = click.option(
    "--data-dir",
    type=NonEmptyPath(file_okay=False),
    help="The base data directory. Each node uses DIR/NODE_ID. Also KV_DATA_DIR.",
)
log_level_option = click.option("--log-level", help="debug, info, warning or error. Also KV_LOG_LEVEL.")
log_format_option = click.option("--log-format", help="console or json. Also KV_LOG_FORMAT.")


def cluster_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options of every command that connects to a cluster: --endpoints, --timeout and --json."""
    return endpoints_option(timeout_option(json_option(command)))


def data_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options of a command that names keys: --db and those of `cluster_options`."""
    decorated: Callable[..., Any] = db_option()(cluster_options(command))
    return decorated


def node_options(command: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options that identify and configure a node."""
    for option in reversed(_NODE_OPTIONS):
        command = option(command)
    return command


_NODE_OPTIONS = (
    config_option,
    click.option("--node-id", help="The ID of this node. Also RAFT_NODE_ID."),
    data_dir_option,
    click.option("--http-port", type=int, help="The HTTP port. Also KV_HTTP_PORT. [default: --raft-port minus 920]"),
    click.option("--etcd-port", type=int, help="The port for etcd clients. Also KV_ETCD_PORT. [default: none]"),
    click.option(
        "--redis-cluster-port", type=int,
        help="The port for Redis Cluster clients. Also KV_REDIS_CLUSTER_PORT. [default: none]",
    ),
    click.option("--raft-port", type=int, help="The binary protocol port, for clients and peers. Also KV_RAFT_PORT."),
    click.option("--host", help="The address to listen on. Also KV_HOST. [default: the node's own, or 127.0.0.1]"),
    click.option(
        "--join",
        is_flag=True,
        default=None,
        help="Wait to be added to an existing cluster. Also KV_JOIN.",
    ),
    click.option(
        "--protocol-version",
        help="The highest protocol version to use. Pin it to allow a downgrade to the previous release. "
        "Also KV_PROTOCOL_VERSION.",
    ),
    log_level_option,
    log_format_option,
)
