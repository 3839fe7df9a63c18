"""Writes numbered keys through a Redis Cluster client, and prints each number that was acknowledged.

    python cluster_writer.py redis-py|glide PORT
"""

import itertools
import sys
import time


def connect(library, port):
    """Return a client with default settings, and the errors after which an application would try again."""
    if library == "redis-py":
        import redis

        return redis.RedisCluster("127.0.0.1", port), (redis.RedisError, redis.exceptions.RedisClusterException)
    import glide_sync as glide

    glide.Logger.set_logger_config(glide.LogLevel.OFF)      # it logs to the standard output
    addresses = [glide.NodeAddress("127.0.0.1", port)]
    patient = glide.AdvancedGlideClusterClientConfiguration(connection_timeout=30_000)      # for a busy machine
    config = glide.GlideClusterClientConfiguration(addresses, request_timeout=30_000, advanced_config=patient)
    return glide.GlideClusterClient.create(config), glide.GlideError


def main(library, port):
    client, errors = connect(library, int(port))
    for number in itertools.count():
        try:
            client.set(f"{library}:{number}", "written")
            print(number, flush=True)
        except errors as error:
            print(library, repr(error), file=sys.stderr)
        time.sleep(0.02)


if __name__ == "__main__":
    main(*sys.argv[1:])
