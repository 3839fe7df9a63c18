"""Django Channels: the settings and the ASGI application. A job is a message, and its result is sent to a group."""

import asyncio

import common
from channels.consumer import AsyncConsumer
from channels.layers import get_channel_layer
from channels.routing import ChannelNameRouter

SECRET_KEY = "test"
INSTALLED_APPS = ["channels"]
ASGI_APPLICATION = "channels_app.application"
CHANNEL_LAYERS = {
    "default": {
        "BACKEND": "channels_redis.core.RedisChannelLayer",
        "CONFIG": {"hosts": [common.PATIENT_URL], "capacity": 10_000, "expiry": 600, "prefix": f"{common.TAG}asgi"},
    }
}


class Jobs(AsyncConsumer):
    async def execute(self, message):
        result = common.execute(message["job"])
        await self.channel_layer.group_send("results", {"job": message["job"], "result": result})


application = ChannelNameRouter({"jobs": Jobs.as_asgi()})


def main(runner):
    layer = get_channel_layer()
    inbox = runner.run(layer.new_channel())
    runner.run(layer.group_add("results", inbox))
    results = {}

    async def enqueue(job):
        await layer.send("jobs", {"type": "execute", "job": job})
        return job

    async def fetch_result(job):
        while job not in results:
            message = await layer.receive(inbox)
            assert common.MAY_REPEAT or message["job"] not in results, message
            results[message["job"]] = message["result"]
        return results[job]

    common.produce_async(runner, enqueue, fetch_result)


if __name__ == "__main__":
    with asyncio.Runner() as runner:
        main(runner)
