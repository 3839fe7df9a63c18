"""The commands that run each library's producer and workers, in the directory apps/."""

import sys
from collections.abc import Mapping
from dataclasses import dataclass, field

Command = tuple[str, ...]


@dataclass(frozen=True)
class Library:
    """A queue library. Its commands log only warnings and errors, if they have an option for that."""

    name: str
    producer: Command
    workers: tuple[Command, ...]
    requirements: str | None = "python"
    """The name of a file in requirements/, or None if the library comes from Debian."""
    environment: Mapping[str, str] = field(default_factory=dict)


def _python(arguments: str) -> Command:
    return (sys.executable, *arguments.split())


CELERY = Library(
    "celery",
    _python("celery_app.py"),
    (_python("-m celery --quiet --app celery_app worker --concurrency 2 --loglevel WARNING"),),
    environment={"C_FORCE_ROOT": "1", "PYTHONWARNINGS": "ignore:You're running the worker with superuser"},
)
RQ = Library(
    "rq",
    _python("rq_app.py"),
    # A worker of several queues uses BLPOP, and a worker of one queue uses BLMOVE.
    (_python("-m rq.cli worker --quiet default other"), _python("-m rq.cli worker --quiet default")),
    environment={"RQ_CONFIG": "rq_app"},
)
BULLMQ = Library("bullmq", ("node", "bullmq_app.cjs"), (("node", "bullmq_app.cjs", "worker"),) * 2, "node")
DRAMATIQ = Library(
    "dramatiq", _python("dramatiq_app.py"), (_python("-m dramatiq dramatiq_app --processes 2 --threads 2"),)
)
HUEY = Library(
    "huey",
    _python("huey_app.py"),
    (_python("-m huey.bin.huey_consumer huey_app.huey --quiet --workers 2 --worker-type process"),),
)
ARQ = Library(
    "arq", _python("arq_app.py"), (_python("-m arq arq_app.Worker --custom-log-dict arq_app.LOGGING"),) * 2, "arq"
)
CHANNELS = Library(
    "channels",
    _python("channels_app.py"),
    # The layer's backup of a received message is shared by a channel's workers, so a second one would repeat messages.
    (_python("-m django runworker jobs"),),
    environment={"DJANGO_SETTINGS_MODULE": "channels_app"},
)
SIDEKIQ = Library(
    "sidekiq",
    ("ruby", "sidekiq_app.rb"),
    (("sidekiq", "--require", "./sidekiq_app.rb", "--concurrency", "4"),) * 2,
    requirements=None,
)
LIBRARIES = (CELERY, RQ, BULLMQ, SIDEKIQ, DRAMATIQ, HUEY, ARQ, CHANNELS)
