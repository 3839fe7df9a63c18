"""The Kubernetes manifests, against the schemas of the oldest and the newest supported release."""

from typing import Any

import kubernetes_validate
import pytest

from tests.deploy.manifests import documents, resource

pytestmark = pytest.mark.integration


@pytest.mark.parametrize("version", ["1.29", "1.37"])
@pytest.mark.parametrize("one", documents(), ids=lambda one: f"{one['kind']}-{one['metadata']['name']}")
def test_a_resource_is_as_its_schema_says(one: dict[str, Any], version: str) -> None:
    kubernetes_validate.validate(one, version, strict=True)


def test_the_schemas_would_notice() -> None:
    wrong = resource("StatefulSet")
    wrong["spec"]["replicas"] = "three"
    with pytest.raises(kubernetes_validate.ValidationError):
        kubernetes_validate.validate(wrong, "1.37", strict=True)
