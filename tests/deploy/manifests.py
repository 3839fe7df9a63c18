"""The Kubernetes manifests."""

import os
import subprocess
from typing import Any

import yaml

from tests.deploy.compose import ROOT

MANIFESTS = sorted((ROOT / "kubernetes").glob("*.yaml"))


def documents() -> list[dict[str, Any]]:
    """Every Kubernetes resource; not the list of files for kustomize."""
    parsed = [document for path in MANIFESTS for document in yaml.safe_load_all(path.read_text())]
    return [document for document in parsed if document["kind"] != "Kustomization"]


def resource(kind: str, name: str = "kvstore") -> dict[str, Any]:
    (found,) = [one for one in documents() if (one["kind"], one["metadata"]["name"]) == (kind, name)]
    return found


POD = resource("StatefulSet")["spec"]["template"]["spec"]
(CONTAINER,) = POD["containers"]


def run_in_pod(script: str, pod: str, **environment: str) -> str:
    done = subprocess.run(
        ["bash", "-ec", script], env={**os.environ, "POD_NAME": pod, **environment}, capture_output=True, text=True,
        timeout=120, check=False,
    )  # fmt: skip
    assert done.returncode == 0, done.stderr
    return done.stdout
