"""Dramatiq with its Redis broker and result backend."""

import common
import dramatiq
from dramatiq.brokers.redis import MAINTENANCE_SCALE, RedisBroker
from dramatiq.results import Results
from dramatiq.results.backends import RedisBackend

recovery = {"heartbeat_timeout": common.RECOVER_AFTER_S * 1000, "maintenance_chance": MAINTENANCE_SCALE}
options = recovery if common.RECOVER_AFTER_S else {}
broker = RedisBroker(url=common.PATIENT_URL, namespace=f"{common.TAG}dramatiq", **options)
broker.add_middleware(Results(backend=RedisBackend(url=common.PATIENT_URL)))
dramatiq.set_broker(broker)


@dramatiq.actor(store_results=True)
def execute(job):
    return common.execute(job)


if __name__ == "__main__":
    common.produce(execute.send, lambda message: message.get_result(block=True, timeout=50_000))
