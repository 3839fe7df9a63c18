"""Renders the chart, and provides its first release."""

import subprocess

import yaml

from tests.deploy.compose import ROOT

CHART = ROOT / "deploy/helm/fastkv"
FIRST_CHART_COMMIT = "6f0eb771"
"""Release 0.4.0."""


def template(*values, chart=CHART, file="", apis="v1"):
    command = ["helm", "template", "shop", chart, "--namespace=prod", "--values=-", *(f"--set={v}" for v in values)]
    command.append(f"--api-versions={apis}")
    return subprocess.run(command, input=file, capture_output=True, text=True, check=False)


def render(*values, **options):
    done = template(*values, **options)
    assert done.returncode == 0, done.stderr
    return {(one["kind"], one["metadata"]["name"]): one for one in yaml.safe_load_all(done.stdout) if one}


def extract_first_chart(directory):
    """Extract the first released chart from the history, and return its path."""
    archive = subprocess.check_output(["git", "archive", FIRST_CHART_COMMIT, "deploy"], cwd=ROOT)
    subprocess.run(["tar", "-x"], input=archive, cwd=directory, check=True)
    return directory / CHART.relative_to(ROOT)


def pod_of(workload):
    """Return the pod specification of a StatefulSet, a Job or a CronJob."""
    return workload["spec"].get("jobTemplate", workload)["spec"]["template"]["spec"]
