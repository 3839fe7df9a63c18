"""An environment variable applies to every command that has its option."""

import json
from functools import reduce

import click
import pytest
from cryptography import x509

from fastkv.cli import cli
from fastkv.testing import TemporaryCluster
from tests.cli.in_process import WITH_ADDRESS_ARGUMENTS, every_command, run

VARIABLES = {"--db": "FASTKV_DB", "--endpoints": "FASTKV_ENDPOINTS", "--ca": "FASTKV_CA", "--cert": "FASTKV_CERT"}


@pytest.fixture(scope="module")
def cluster():
    with TemporaryCluster() as running:
        yield running


def in_database(cluster, db, command):
    variables = {"FASTKV_ENDPOINTS": cluster.endpoints, "FASTKV_DB": None if db is None else str(db)}
    done = run(*command.split(), "--json", env=variables)
    assert done.exit_code == 0, done.output
    return json.loads(done.stdout)


def test_no_option_ignores_its_variable():
    for path in every_command():
        command = reduce(lambda group, name: group.get_command(click.Context(group), name), path, cli)
        found = {option.opts[0]: option.envvar for option in command.params if option.opts[0] in VARIABLES}
        assert ("--ca" in found) == ("--endpoints" in found or path in WITH_ADDRESS_ARGUMENTS), path
        if path == ("repair",):     # here the option asks for a change of the membership
            assert found.pop("--endpoints") is None
        assert found.items() <= VARIABLES.items(), path


@pytest.mark.e2e
def test_a_quota_limits_only_the_selected_database(cluster):
    quotas = in_database(cluster, 3, "quota set 5MiB")
    assert not quotas["cluster"]["quota_bytes"]
    assert quotas["databases"]["3"]["quota_bytes"] == 5 << 20
    assert in_database(cluster, None, "quota set 1GiB")["cluster"]["quota_bytes"] == 1 << 30


@pytest.mark.e2e
def test_a_role_gets_only_the_selected_database(cluster):
    in_database(cluster, 3, "role set cache --write *")
    in_database(cluster, 3, "role set watcher --right status")
    assert in_database(cluster, 3, "role list")["roles"]["cache"]["write"] == [{"keys": "*", "db": 3}]


@pytest.mark.e2e
@pytest.mark.parametrize(
    ("db", "options"), [(4, ""), (5, "--redis"), (6, "--workload transactions"), (7, "--workload reads --fill")]
)
def test_bench_and_usage_keep_to_the_selected_database(cluster, db, options):
    assert not in_database(cluster, db, f"bench --keys 3 --count 50 --connections 1 --keep {options}")["missing"]
    assert [(each["db"], each["keys"]) for each in in_database(cluster, db, "inspect usage")["databases"]] == [(db, 3)]
    assert not in_database(cluster, 0, "inspect usage")["biggest"]


@pytest.mark.e2e
@pytest.mark.parametrize("command", ["inspect test", "inspect usage", "bench --redis --keep --count 1", "quota set 0"])
def test_a_database_that_does_not_exist_is_reported(cluster, command):
    done = run(*command.split(), env={"FASTKV_ENDPOINTS": cluster.endpoints, "FASTKV_DB": "99"})
    assert done.exit_code != 0
    assert "limits.databases" in done.output or "from 0 to 15" in done.output


@pytest.mark.parametrize("endpoint", ["redis://127.0.0.1:1/3", "127.0.0.1:1/3"])
def test_a_database_in_an_endpoint_is_refused(endpoint):
    done = run("get", "k", env={"FASTKV_ENDPOINTS": endpoint})
    assert (done.exit_code, "select a database with --db" in done.stderr) == (2, True)


def test_a_node_certificate_uses_the_configuration_in_the_environment(tmp_path):
    config = tmp_path / "cluster.yaml"
    config.write_text("cluster: {name: shop, nodes: {a: 'db1.example.com:9001'}}")
    for command in (["ca"], ["node", "a"]):
        assert run("cert", *command, "--dir", str(tmp_path), env={"KV_CONFIG": str(config)}).exit_code == 0
    extensions = x509.load_pem_x509_certificate((tmp_path / "a.crt").read_bytes()).extensions
    assert x509.DNSName("db1.example.com") in extensions.get_extension_for_class(x509.SubjectAlternativeName).value
