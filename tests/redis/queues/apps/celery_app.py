"""Celery with Redis as its broker and result backend. A job named chord-… is the callback of a chord."""

import common
from celery import Celery, chord

app = Celery("celery_app", broker=common.URL, backend=common.URL)
app.conf.update(task_acks_late=True, redis_socket_connect_timeout=60)
if common.TAG:
    prefix = {"global_keyprefix": common.TAG}
    app.conf.update(broker_transport_options=prefix, result_backend_transport_options=prefix)
PARTS = 3


@app.task(name="execute")
def execute(job):
    return common.execute(job)


@app.task(name="part")
def part(number):
    return number


@app.task(name="join")
def join(parts, job):
    assert parts == list(range(PARTS)), parts
    return common.execute(job)


def enqueue(job):
    if job.startswith("chord-"):
        return chord(part.s(number) for number in range(PARTS))(join.s(job))
    return execute.delay(job)


if __name__ == "__main__":
    common.produce(enqueue, lambda result: result.get())
