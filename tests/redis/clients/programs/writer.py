"""The writer for Python clients; see ../writers.py."""

import asyncio
import importlib
import itertools
import sys
import time


def write(connect, prefix):
    client = None
    for number in itertools.count():
        try:
            client = client or connect()
            print(number, client.set(f"{prefix}{number}", "written"), flush=True)
        except Exception as error:
            print(repr(error), file=sys.stderr)
            if client and "--recreate" in sys.argv:
                client.close()
                client = None
        time.sleep(0.05)


async def write_async(connect, prefix):
    client = connect()
    for number in itertools.count():
        try:
            print(number, await client.set(f"{prefix}{number}", "written"), flush=True)
        except Exception as error:
            print(repr(error), file=sys.stderr)
        await asyncio.sleep(0.05)


def main(module_name, code, prefix):
    module = importlib.import_module(module_name)
    cluster = getattr(module, "cluster", module)        # has ClusterNode
    connect = eval(f"lambda: {code}", vars(cluster) | vars(module))
    if module_name.endswith(".asyncio"):
        asyncio.run(write_async(connect, prefix))
    else:
        write(connect, prefix)


if __name__ == "__main__":
    main(*sys.argv[1:4])
