"""huey with its default Redis storage. A job named scheduled-… waits for a second."""

import common
from huey import RedisHuey

huey = RedisHuey(url=common.PATIENT_URL)
execute = huey.task()(common.execute)


def enqueue(job):
    return execute.schedule((job,), delay=1) if job.startswith("scheduled-") else execute(job)


if __name__ == "__main__":
    common.produce(enqueue, lambda result: result.get(blocking=True))
