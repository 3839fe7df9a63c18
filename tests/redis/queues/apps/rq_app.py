"""RQ's producer, and the settings of its workers. Results are stored in streams."""

import common
from redis import Redis
from rq import Queue

REDIS_URL = common.PATIENT_URL

if __name__ == "__main__":
    queue = Queue(connection=Redis.from_url(REDIS_URL))
    common.produce(
        lambda job: queue.enqueue(common.execute, job, job_id=job),
        lambda job: job.latest_result(timeout=50).return_value,
    )
