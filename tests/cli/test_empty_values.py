"""An empty value, which usually comes from an unset shell variable, neither drops a check nor selects a default."""

import shlex

import click
import pytest

import fastkv
from fastkv.cli import cli
from fastkv.config import config_path, load_config
from fastkv.config.loader import ENVIRONMENT, SERVER_VARIABLES, VARIABLES
from fastkv.errors import ConfigError
from fastkv.testing import TemporaryCluster
from tests.cli.in_process import run


def parse(line):
    """Return the parameters of a command, without running it."""
    command, words, context = cli, shlex.split(line), click.Context(cli)
    while isinstance(command, click.Group):
        command = command.get_command(context, words.pop(0))
    return command.make_context("fastkv", words).params


@pytest.mark.parametrize(
    "line",
    [
        "snapshot save file --cluster ''",
        "snapshot save file --cluster=",
        "snapshot save file --shard ''",
        "snapshot restore file --from-cluster ''",
        "shard backup new --cluster ''",
        "shard backup new --run ''",
        "shard init a:1 --prefer ''",
        "shard split run --config d.yaml --shard ''",
        "shard split run --config d.yaml --slots ''",
        "shard split run --config d.yaml --deploy ''",
        "shard split cancel --shard ''",
        "leader transfer ''",
        "leader transfer --from ''",
        "member add d d:1 --replaces ''",
        "member add d d:1 --site ''",
        "cert node a --cluster ''",
        "cert node a --host db1 --host ''",
        "user set alice --role ''",
    ],
)
def test_an_empty_option_is_refused(line):
    with pytest.raises(click.BadParameter, match="must not be empty"):
        parse(line)


@pytest.mark.parametrize("line", ["put k ''", "put k --value ''", "scan '' --start '' --end ''"])
def test_data_may_be_empty(line):
    assert "" in parse(line).values()


def test_an_omitted_option_has_its_default():
    assert parse("snapshot save file")["cluster"] == parse("leader transfer")["node_id"] == ""


@pytest.mark.parametrize(
    ("variable", "line", "option"),
    [
        ("FASTKV_DB", "del --all --yes", "--db 1"),
        ("FASTKV_DB", "role set reader --read '*'", "--db 1"),
        ("FASTKV_DB", "quota set 1GiB", "--db 1"),
        ("FASTKV_ENDPOINTS", "del --all --yes", "--endpoints a:1"),
    ],
)
def test_an_empty_variable_is_refused_unless_an_option_overrides_it(monkeypatch, variable, line, option):
    monkeypatch.setenv(variable, "")
    with pytest.raises(click.UsageError, match=f"{variable} is empty"):
        parse(line)
    assert parse(f"{line} {option}")


@pytest.mark.e2e
def test_an_empty_database_number_deletes_nothing():
    with TemporaryCluster() as cluster, fastkv.connect(cluster.endpoints) as kv:
        kv.put("k", "v")
        refused = run("del", "--all", "--yes", env={"FASTKV_ENDPOINTS": cluster.endpoints, "FASTKV_DB": ""})
        assert (refused.exit_code, "FASTKV_DB is empty" in refused.stderr) == (2, True)
        assert kv.get("k").value == b"v"


@pytest.mark.parametrize("variable", ["FASTKV_DB", "FASTKV_ENDPOINTS"])
def test_the_client_refuses_an_empty_variable_that_it_would_use(monkeypatch, variable):
    monkeypatch.setenv(variable, "")
    with pytest.raises(ValueError, match=f"{variable} is empty"):
        fastkv.AsyncClient(from_env=True)
    fastkv.AsyncClient("a:1", db=1, from_env=True)      # arguments override the variables


@pytest.mark.parametrize(
    "variable", sorted({*ENVIRONMENT.values(), *VARIABLES, *SERVER_VARIABLES} - {"KV_LOG_LEVEL", "KV_LOG_FORMAT"})
)
def test_a_node_refuses_an_empty_variable(variable):
    with pytest.raises(ConfigError, match=f"{variable} is empty"):
        load_config(None, {variable: ""}, {})


def test_a_node_ignores_an_empty_variable_that_a_flag_overrides(tmp_path):
    (file := tmp_path / "node.yaml").write_text("{}")
    empty = {"KV_CONFIG": "", "KV_DATA_DIR": "", "KV_DB_PASSWORD": "", "KV_LOG_FORMAT": ""}
    assert load_config(file, empty, {"data_dir": tmp_path}).cluster.data_dir == tmp_path
    with pytest.raises(ConfigError, match="KV_CONFIG is empty"):
        config_path(None, empty)
