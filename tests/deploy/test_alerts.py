"""The alert rules: each fires when it should, does not when it should not, and says what to do."""

import re
from pathlib import Path
from typing import Any

import pytest
import redis
import yaml

from tests.deploy.alert_cases import CASES, Fires, Quiet
from tests.deploy.monitoring import EVERY_RULE, EXPRESSIONS, RULES
from tests.deploy.promtool import ALERTS, DEPLOY, promtool
from tests.e2e.redis_collections import raw_redis
from tests.e2e.scrape import Scrape
from tests.failures_page import ALERT_SECTIONS
from tests.framework.cluster import eventually, running_cluster


@pytest.mark.needs("promtool")
def test_rules_and_example_are_valid() -> None:
    assert f"SUCCESS: {len(EVERY_RULE)} rules found" in promtool("check", "rules", ALERTS)
    promtool("check", "config", DEPLOY / "prometheus" / "prometheus.yml")


@pytest.mark.needs("promtool")
def test_the_example_with_authentication_is_valid(tmp_path: Path) -> None:
    page = (DEPLOY.parent / "docs" / "metrics.md").read_text()
    (tmp_path / "example.yml").write_text(page.split("```yaml\n")[1].split("```")[0])
    promtool("check", "config", "--syntax-only", tmp_path / "example.yml")


def test_every_alert_has_its_cases_and_its_section() -> None:
    assert set(CASES) == set(RULES)
    for name, cases in CASES.items():
        assert {type(case) for case in cases} == {Fires, Quiet}, name
    assert [name for name, _ in ALERT_SECTIONS] == list(RULES)
    for name, text in ALERT_SECTIONS:
        assert text.startswith(f"**Severity:** {RULES[name]['labels']['severity']}."), name


@pytest.mark.parametrize("name", RULES)
def test_an_alert_has_a_description_and_a_remedy(name: str) -> None:
    annotations = RULES[name]["annotations"]
    assert set(annotations) == {"summary", "description", "runbook"}
    assert annotations["runbook"] == f"docs/failures.md#{name.lower()}"
    assert "What to do: " in annotations["description"]
    assert "{{" not in annotations["description"]


def labels_of(written: str) -> dict[str, str]:
    """`{instance=n1,peer=n2}` as labels."""
    return dict(pair.split("=") for pair in written.strip("{}").split(",") if pair)


def as_promtool_has_it(name: str, case: Fires | Quiet) -> dict[str, Any]:
    rule = RULES[name]
    expected = [
        {
            "exp_labels": {"job": case.job, "severity": rule["labels"]["severity"], **labels_of(labels)},
            "exp_annotations": {**rule["annotations"], "summary": summary},
        }
        for labels, summary in (case.summaries.items() if isinstance(case, Fires) else ())
    ]
    return {
        "interval": "1m",
        "input_series": [{"series": series, "values": values} for series, values in case.series.items()],
        "alert_rule_test": [{"eval_time": case.at, "alertname": name, "exp_alerts": expected}],
    }


@pytest.mark.needs("promtool")
@pytest.mark.parametrize("name", RULES)
@pytest.mark.long
def test_an_alert_fires_when_it_should_and_only_then(name: str, tmp_path: Path) -> None:
    tests = {
        "rule_files": [str(ALERTS)],
        "evaluation_interval": "15s",
        "tests": [as_promtool_has_it(name, case) for case in CASES[name]],
    }
    path = tmp_path / "tests.yml"
    path.write_text(yaml.safe_dump(tests))
    assert "SUCCESS" in promtool("test", "rules", path)


@pytest.mark.needs("promtool")
def test_a_wrong_expectation_is_noticed(tmp_path: Path) -> None:
    wrong = as_promtool_has_it("FastkvStateDiffers", CASES["FastkvStateDiffers"][0])
    wrong["alert_rule_test"][0]["exp_alerts"] = []
    path = tmp_path / "tests.yml"
    path.write_text(yaml.safe_dump({"rule_files": [str(ALERTS)], "tests": [wrong]}))
    with pytest.raises(pytest.fail.Exception, match="FastkvStateDiffers"):
        promtool("test", "rules", path)


def test_no_expression_lists_operations_or_codes() -> None:
    """Users load copies of these files, and a list in a copy would miss what later releases add."""
    expressions = [*EXPRESSIONS, *(rule["expr"] for rule in EVERY_RULE)]
    assert [each for each in expressions if re.search(r"\b(op|code) *[=!]~", each)] == []


@pytest.mark.e2e
@pytest.mark.long
def test_the_write_alert_counts_a_push_that_fails_on_a_real_node(tmp_path: Path) -> None:
    with running_cluster(tmp_path, 3) as cluster:
        node, followers = cluster.leader(), cluster.followers()
        with raw_redis(node) as call:
            assert call("LPUSH", "jobs", "a") == 1
            for follower in followers:
                follower.kill()
            with pytest.raises(redis.RedisError):
                call("LPUSH", "jobs", "b")
        eventually(lambda: Scrape(node)["writes_failed_total"], within_s=60, what="a failed write")
        scrape = Scrape(node)
        assert scrape["writes_total"] > scrape["writes_failed_total"]
        assert scrape.of("operation_info", op="redis_lpush", kind="write") == 1
