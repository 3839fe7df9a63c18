"""A Celery worker and producer, which append the numbers of their jobs to the files `executed` and `acknowledged`."""

import itertools
import os
import time

import redis
from celery import Celery
from kombu.exceptions import OperationalError

URL = os.environ["BROKER_URL"]
TIMEOUTS = {"socket_timeout": 10, "socket_connect_timeout": 5}
app = Celery("jobs", broker=URL)
app.conf.update(task_acks_late=True, broker_transport_options={"visibility_timeout": 10, **TIMEOUTS})


def record(file, number):
    with open(file, "a") as numbers:
        numbers.write(f"{number}\n")


@app.task(name="execute")
def execute(number):
    record("executed", number)


if __name__ == "__main__":
    store = redis.Redis.from_url(URL, **TIMEOUTS)
    for number in itertools.count():
        try:
            store.sadd("orders", number)
            execute.delay(number)
        except (redis.RedisError, OperationalError) as error:
            print(f"job {number} was not acknowledged: {error!r}", flush=True)
        else:
            record("acknowledged", number)
        time.sleep(0.05)
