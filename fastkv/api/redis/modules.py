"""RedisJSON's commands are built in, but libraries look for the module in MODULE LIST, HELLO or INFO."""

from fastkv.api.redis.replies import Reply

JSON_NAME, JSON_VERSION = "ReJSON", 80200
MODULES: Reply = [{b"name": JSON_NAME.encode(), b"ver": JSON_VERSION, b"path": b"", b"args": []}]
INFO_MODULE = f"name={JSON_NAME},ver={JSON_VERSION},api=1,filters=0,usedby=[],using=[],options=[]"
