"""`fastkv cert`: certificates for development and for clusters without their own certificate authority (CA)."""

import contextlib
import os
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click

from fastkv.cli import umask
from fastkv.cli.options import NonEmptyPath, Quantity, config_option, json_option
from fastkv.cli.output import exit_on_error, print_json
from fastkv.cli.scope import Scope, shard_scope
from fastkv.errors import FastKVError

YEAR_DAYS = 365
directory_option = click.option(
    "--dir", "directory", type=NonEmptyPath(file_okay=False), default=Path("certs"), show_default=True,
    help="The directory of the CA, to which new files are written.",
)  # fmt: skip


def days_option(default: int) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Return the --days option with the given default."""
    return click.option(
        "--days", type=Quantity("d", 1, 36_500), default=default, show_default=True, help="Validity period in days."
    )


class CertificateExistsError(FastKVError):
    """A CA already exists, or a certificate's file belongs to another holder."""

    code = "CERTIFICATE_EXISTS"


class NoAuthorityError(FastKVError):
    """The directory contains no CA."""

    code = "NO_AUTHORITY"


class BadCertificateError(FastKVError):
    """A certificate or private key is invalid or unreadable."""

    code = "BAD_CERTIFICATE"


@contextlib.contextmanager
def _certificate_errors(*, as_json: bool) -> Iterator[None]:
    with exit_on_error(as_json=as_json):
        try:
            yield
        except FileExistsError as error:
            raise CertificateExistsError(str(error)) from None
        except FileNotFoundError as error:
            raise NoAuthorityError(f"{error.filename} not found: create a CA with `fastkv cert ca`") from None
        except (OSError, ValueError) as error:
            raise BadCertificateError(str(error)) from None


def _print_created(certificate: Path, *, as_json: bool) -> None:
    if as_json:
        print_json({"certificate": str(certificate), "key": str(certificate.with_suffix(".key"))})
    else:
        click.echo(f"created {certificate} and {certificate.with_suffix('.key')}")


@click.group()
def cert() -> None:
    """Create TLS certificates, signed by a CA that is stored in a directory.

    Anyone with the CA's key can issue node and client certificates. Keep the directory on one machine, and copy to each
    node only ca.crt and the node's own certificate and key.

    \b
    Example:
      fastkv cert ca
      fastkv cert node node-1 --host db1.example.com --host 10.0.0.1
      fastkv cert client alice
    """
    umask.restore()     # certificates are public, and keys have their own mode


@cert.command()
@click.option("--name", default="fastkv", show_default=True, help="The display name of the CA.")
@days_option(10 * YEAR_DAYS)
@directory_option
@json_option
@shard_scope(Scope.NO_CLUSTER)
def ca(name: str, days: int, directory: Path, as_json: bool) -> None:
    """Create a certificate authority (CA).

    Copy ca.crt to every node and client. Keep ca.key secret.

    \b
    Example:
      fastkv cert ca
      fastkv cert ca --name "Example Ltd" --dir authority
    """
    from fastkv.net.ca import CA_CERT, CertificateAuthority

    with _certificate_errors(as_json=as_json):
        CertificateAuthority.create(directory, name, days)
    _print_created(directory / CA_CERT, as_json=as_json)


@cert.command()
@click.argument("node_id")
@click.option("--cluster", help="The cluster's name. [default: from the configuration, or fastkv]")
@click.option("--host", "hosts", multiple=True, help="A host name or IP address that clients use. Repeatable.")
@config_option
@days_option(YEAR_DAYS)
@directory_option
@json_option
@shard_scope(Scope.NO_CLUSTER)
def node(
    node_id: str,
    cluster: str | None,
    hosts: tuple[str, ...],
    config: Path | None,
    days: int,
    directory: Path,
    as_json: bool,
) -> None:
    """Create or renew a node certificate.

    A NODE_ID of `*` creates one certificate for all nodes of the cluster. With --config, the cluster name and the
    node's host are read from that file. A running node reloads a renewed certificate automatically.

    \b
    Example:
      fastkv cert node node-1 --config cluster.yaml --host db1.example.com
      fastkv cert node "*" --cluster fastkv --host kv.example.com
    """
    from fastkv.config import config_path, load_file
    from fastkv.config.settings import AUTO
    from fastkv.net.ca import LONGEST_SERVER_VALIDITY, CertificateAuthority

    if days >= LONGEST_SERVER_VALIDITY.days:
        click.echo(f"warning: Safari requires --days below {LONGEST_SERVER_VALIDITY.days}", err=True)
    with exit_on_error(as_json=as_json):
        settings = load_file(config_path(config, os.environ))[0]
    configured = settings.cluster
    own_hosts = [str(address.raft.host) for name, address in configured.nodes.items() if node_id in (name, "*")]
    if config is not None and not own_hosts:
        raise click.BadParameter(f"node {node_id!r} not found in {config}", param_hint="NODE_ID")
    if settings.server.advertise_host != AUTO:
        own_hosts.append(settings.server.advertise_host)
    with _certificate_errors(as_json=as_json):
        authority = CertificateAuthority.open(directory)
        certificate = authority.node(cluster or configured.name, node_id, [*hosts, *own_hosts], days)
    _print_created(certificate, as_json=as_json)


@cert.command()
@click.argument("name")
@days_option(YEAR_DAYS)
@directory_option
@json_option
@shard_scope(Scope.NO_CLUSTER)
def client(name: str, days: int, directory: Path, as_json: bool) -> None:
    """Create or renew a client certificate.

    \b
    Example:
      fastkv cert client alice --days 30
    """
    from fastkv.net.ca import CertificateAuthority

    with _certificate_errors(as_json=as_json):
        certificate = CertificateAuthority.open(directory).client(name, days)
    _print_created(certificate, as_json=as_json)


@cert.command()
@click.argument("name")
@click.option(
    "--if-needed", is_flag=True,
    help="Renew only if the validity has not begun, is half over, or exceeds both --days and Safari's 825 days.",
)  # fmt: skip
@days_option(YEAR_DAYS)
@directory_option
@json_option
@shard_scope(Scope.NO_CLUSTER)
def renew(name: str, if_needed: bool, days: int, directory: Path, as_json: bool) -> None:
    """Renew the certificate NAME.crt, keeping its key and host names.

    Running nodes and clients reload it automatically.

    \b
    Example:
      fastkv cert renew node-1
      fastkv cert renew alice --if-needed
    """
    from fastkv.net.ca import CertificateAuthority

    with _certificate_errors(as_json=as_json):
        authority = CertificateAuthority.open(directory)
        renewed = authority.renew(name, days, if_needed=if_needed)
    path = authority.path_of(name)
    if as_json:
        print_json({"certificate": str(path), "renewed": renewed})
    else:
        click.echo(f"renewed {path}" if renewed else f"{path} does not need renewal yet")
