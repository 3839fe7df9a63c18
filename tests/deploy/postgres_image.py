"""Provides `postgres:15`: the real image or, without a registry, one built from Debian that takes the same variables.
"""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.deploy.engine import Engine

NAME = "postgres:15"
STAND_IN = "fastkv-test-postgres:17"
RECIPE = """
FROM debian:trixie-slim
RUN apt-get update && apt-get install -y --no-install-recommends postgresql-17 && rm -rf /var/lib/apt/lists/*
ENV PATH=/usr/lib/postgresql/17/bin:$PATH PGDATA=/var/lib/postgresql/data
RUN install -d -o postgres -g postgres -m 0700 $PGDATA
COPY start /start
USER postgres
STOPSIGNAL SIGINT
ENTRYPOINT ["bash", "/start"]
"""
START = r"""set -eu
if [[ ! -e $PGDATA/PG_VERSION ]]; then
    initdb --username="$POSTGRES_USER" --pwfile=<(echo "$POSTGRES_PASSWORD") --encoding=UTF8 --locale=C
    echo 'host all all all scram-sha-256' >> "$PGDATA/pg_hba.conf"
    echo "CREATE DATABASE \"$POSTGRES_DB\"" | postgres --single postgres
fi
exec postgres -c listen_addresses='*' -c unix_socket_directories=/var/run/postgresql
"""


@contextmanager
def postgres_image(engine: Engine, directory: Path) -> Iterator[str]:
    """Yield the name of a PostgreSQL image. Raises EngineUnavailable if none can be obtained."""
    if engine.docker("images", "--quiet", NAME) or engine.pull(NAME):
        yield NAME
        return
    context = directory / "postgres"
    context.mkdir()
    (context / "Dockerfile").write_text(RECIPE)
    (context / "start").write_text(START)
    engine.build(STAND_IN, context)
    try:
        yield STAND_IN
    finally:
        engine.docker("rmi", "--force", STAND_IN, check=False)
