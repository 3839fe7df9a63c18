"""The alert rules and the dashboard's queries."""

import json
from typing import Any

import yaml

from tests.deploy.promtool import ALERTS, DEPLOY

EVERY_RULE = [rule for group in yaml.safe_load(ALERTS.read_text())["groups"] for rule in group["rules"]]
RULES: dict[str, dict[str, Any]] = {rule["alert"]: rule for rule in EVERY_RULE if "alert" in rule}
DASHBOARD: dict[str, Any] = json.loads((DEPLOY / "grafana" / "fastkv.json").read_text())
PANELS: list[dict[str, Any]] = DASHBOARD["panels"]
EXPRESSIONS = [target["expr"] for panel in PANELS for target in panel.get("targets", ())]
VARIABLES = {"$job": "fastkv", "$instance": ".*", "$__rate_interval": "5m"}


def as_prometheus_gets_it(expression: str) -> str:
    for name, value in VARIABLES.items():
        expression = expression.replace(name, value)
    return expression
