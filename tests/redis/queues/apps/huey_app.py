"""huey with its default Redis storage."""

import common
from huey import RedisHuey

huey = RedisHuey(url=common.PATIENT_URL)
execute = huey.task()(common.execute)

if __name__ == "__main__":
    common.produce(execute, lambda result: result.get(blocking=True))
