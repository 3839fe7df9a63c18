"""arq, whose workers poll a sorted set and claim each job with WATCH."""

import asyncio
import dataclasses

import common
from arq import create_pool
from arq.connections import RedisSettings

SETTINGS = dataclasses.replace(RedisSettings.from_dsn(common.URL), conn_timeout=60)
LOGGING = {"version": 1, "disable_existing_loggers": False, "root": {"level": "WARNING"}}


async def execute(context, job):
    return common.execute(job)


class Worker:
    functions = (execute,)
    redis_settings = SETTINGS
    poll_delay = 0.05
    job_timeout = common.RECOVER_AFTER_S or 300


if __name__ == "__main__":
    with asyncio.Runner() as runner:
        pool = runner.run(create_pool(SETTINGS))
        common.produce_async(
            runner, lambda job: pool.enqueue_job("execute", job, _job_id=job), lambda job: job.result(poll_delay=0.05)
        )
