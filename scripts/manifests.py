"""Generate kubernetes/ from the Helm chart. Needs `helm`.

python scripts/manifests.py [DIRECTORY]
"""

import argparse
import re
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[1]
FILES = (
    "configmap.yaml", "networkpolicy.yaml", "poddisruptionbudget.yaml", "services.yaml", "statefulset.yaml",
    "cert-manager/certificates.yaml",
)  # fmt: skip
VALUES = (
    "nameOverride=kvstore",
    "advertisedHost=$(POD_NAME).kvstore-peers",     # valid in any namespace, and in existing certificates
    "tls.certManager.enabled=true",
)
HEADER = "# Generated from deploy/helm/fastkv by scripts/manifests.py. See docs/kubernetes.md#without-helm.\n"
HELM_ONLY = re.compile(r" *(# Source|helm.sh/chart|app.kubernetes.io/(instance|managed-by)): ")
"""A StatefulSet's selector is immutable, so it must remain that of earlier releases, without `instance`."""


def render(template: str) -> str:
    """Return the manifests of one of the chart's templates."""
    command = ["helm", "template", "kvstore", str(ROOT / "deploy/helm/fastkv"), "--namespace=kv"]
    command += [f"--show-only=templates/{template}", *(f"--set={value}" for value in VALUES)]
    text = subprocess.run(command, stdout=subprocess.PIPE, text=True, check=True).stdout.removeprefix("---\n")
    return HEADER + "".join(f"{line.rstrip()}\n" for line in text.strip().splitlines() if not HELM_ONLY.match(line))


def main() -> None:
    """Write the manifests."""
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("directory", nargs="?", type=Path, default=ROOT / "kubernetes")
    directory = parser.parse_args().directory
    for name in FILES:
        path = directory / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(render(path.name))


if __name__ == "__main__":
    main()
