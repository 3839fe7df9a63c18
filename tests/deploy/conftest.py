"""The Docker engine and image shared by the Docker tests.

The tests are skipped, with the reason, if no engine can be found or started or no base image is available.
"""

import warnings
from collections.abc import Iterator
from contextlib import ExitStack
from pathlib import Path
from typing import NoReturn

import pytest

from tests.deploy.base_image import DEBIAN, base_images
from tests.deploy.compose import ROOT
from tests.deploy.engine import Engine, EngineUnavailable, compose_command, running_engine


def skip_loudly(reason: object) -> NoReturn:
    """Skip the test and also emit the reason as a warning."""
    text = f"DOCKER IS NOT TESTED: {reason}"
    warnings.warn(text, stacklevel=2)
    pytest.skip(text)


@pytest.fixture(scope="session")
def directory(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return tmp_path_factory.mktemp("docker")


@pytest.fixture(scope="session")
def engine(directory: Path) -> Iterator[Engine]:
    """Provide an engine that has Compose and the base images and can run containers."""
    with ExitStack() as held:
        try:
            engine = held.enter_context(running_engine(directory))
            compose_command(engine)
            kind = held.enter_context(base_images(engine, directory))
            trial = engine.run("docker", "run", "--rm", "--network=none", DEBIAN, "true", check=False)
            if trial.returncode:
                raise EngineUnavailable(f"the engine runs no container: {trial.stderr.strip()[-500:]}")
        except EngineUnavailable as reason:
            skip_loudly(reason)
        print(f"base images: {kind}; Debian has {engine.size(DEBIAN) / 1e6:.1f} MB")
        yield engine


@pytest.fixture(scope="session")
def image(engine: Engine, directory: Path) -> Iterator[str]:
    """Build the image from the Dockerfile and this checkout."""
    name = f"fastkv-test:{directory.name}"
    try:
        engine.build(name, ROOT)
    except EngineUnavailable as reason:
        skip_loudly(reason)
    yield name
    engine.docker("rmi", "--force", name, check=False)
