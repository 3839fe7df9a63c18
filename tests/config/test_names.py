"""Settings under the names that users of Redis, Valkey and Kubernetes type."""

import pytest

from fastkv.config import load_config
from fastkv.config.names import REDIS_NAMES, find_setting
from fastkv.errors import ConfigError


def test_each_redis_name_leads_to_a_setting():
    for name, setting in REDIS_NAMES.items():
        assert find_setting(name) == find_setting(setting) == setting


@pytest.mark.parametrize("name", ["logging.slowLogUs", "logging.slow-log-us", "SLOWLOG_LOG_SLOWER_THAN"])
def test_case_and_separators_do_not_matter(name):
    assert find_setting(name) == "logging.slow_log_us"


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("maxclients: 100", "this is limits.connections"),
        ("limits: {timeout: 300}", "this is server.redis_timeout_s"),
        ("limits: {maxMemory: 2gb}", "use `fastkv quota set`"),
        ("raft: {electionTimeoutMs: 500}", "did you mean 'election_timeout_ms'"),
    ],
)
def test_an_error_in_a_file_names_the_equivalent(tmp_path, text, hint):
    (tmp_path / "c.yaml").write_text(text)
    with pytest.raises(ConfigError, match=hint):
        load_config(tmp_path / "c.yaml", {}, {})


def test_redis_log_levels_are_accepted():
    assert load_config(None, {"KV_LOG_LEVEL": "verbose"}, {}).logging.level == "debug"
