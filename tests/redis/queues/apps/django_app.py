"""Django's cache and sessions, without retries. A job is a request that changes both, and its result is read back."""

import common
import django
from django.conf import settings

settings.configure(
    CACHES={"default": {"BACKEND": "django.core.cache.backends.redis.RedisCache", "LOCATION": common.PATIENT_URL}},
    SESSION_ENGINE="django.contrib.sessions.backends.cache",
)
django.setup()

from django.contrib.sessions.backends.cache import SessionStore  # noqa: E402
from django.core.cache import cache  # noqa: E402

COUNTERS = [f"requests-{number}" for number in range(4)]
"""They are on both shards."""
served = 0


def request(job):
    global served
    served += 1
    for counter in COUNTERS:
        cache.add(counter, 0, timeout=None)
        assert cache.incr(counter) == served
    session = SessionStore()
    session["result"] = common.execute(job)
    session.save()
    for part in range(4):
        cache.set(f"{job}-{part}", part)
    return job, session.session_key


def fetch_result(handle):
    job, session_key = handle
    parts = {f"{job}-{part}": part for part in range(4)}
    assert cache.get_many(parts) == parts
    cache.delete_many(parts)
    assert cache.get_many(parts) == {}
    return SessionStore(session_key)["result"]


common.produce(request, fetch_result)
