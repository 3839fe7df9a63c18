"""docker-compose.postgres.yml: three nodes whose stores are in PostgreSQL, where people query them."""

import re
import shlex
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.deploy.compose import PASSWORD, ROOT, WITHIN_S, composed
from tests.deploy.conftest import skip_loudly
from tests.deploy.engine import Engine, EngineUnavailable
from tests.deploy.postgres_image import postgres_image
from tests.framework.cluster import eventually

pytestmark = [
    pytest.mark.long,
    pytest.mark.e2e, pytest.mark.timeout(2400), pytest.mark.xdist_group("docker"),
]  # fmt: skip

OVER = ROOT / "docker-compose.postgres.yml"


@pytest.fixture
def with_psycopg(engine: Engine, image: str) -> Iterator[str]:
    """The image that Compose builds then. What is compiled comes from the other one."""
    name = f"{image}-postgres"
    try:
        engine.build(name, ROOT, "--build-arg", "WITH=postgres")
    except EngineUnavailable as reason:
        skip_loudly(reason)
    yield name
    engine.docker("rmi", "--force", name, check=False)


def test_what_is_written_is_in_each_node_s_table(engine: Engine, with_psycopg: str, tmp_path: Path) -> None:
    """By the query of the file's first lines, which a checkpoint later shows what was written."""
    (query,) = re.findall(r"^#   docker compose (exec postgres psql .*)$", OVER.read_text(), re.MULTILINE)
    with (
        postgres_image(engine, tmp_path) as server,
        composed(
            engine, with_psycopg, tmp_path, OVER, KVSTORE_DB_IMAGE=server, KVSTORE_DB_PASSWORD=PASSWORD
        ) as project,
    ):
        first = project.nodes["node-1"]
        eventually(lambda: first.put("user:john", "John Doe")[0] == 200, within_s=WITHIN_S, what="a write")
        for number in (1, 2, 3):
            asked = shlex.split(query.replace("exec", "exec -T", 1).replace("node_1", f"node_{number}"))

            def found(asked: list[str] = asked) -> bool:
                return "user:john | John Doe" in project.engine.run(
                    *project.command, *asked, check=False, **project.environment
                ).stdout

            eventually(found, within_s=WITHIN_S, what=f"the table of node-{number}")
