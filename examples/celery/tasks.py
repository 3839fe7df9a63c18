"""A Celery application whose broker and result backend are the fastkv node at FASTKV_REDIS_URL."""

import os
import time

from celery import Celery
from redis import Redis

URL = os.environ.get("FASTKV_REDIS_URL", "redis://localhost:9001")

app = Celery("tasks", broker=URL, backend=URL)
app.conf.task_acks_late = True      # a job whose worker is lost runs again
store = Redis.from_url(URL)


@app.task
def square(number: int) -> int:
    """Square a number slowly, and record that the job ran."""
    time.sleep(0.01)
    store.rpush("ran", number)
    return number * number


@app.task
def total(numbers: list[int]) -> int:
    """Add up the results of the other jobs."""
    return sum(numbers)
