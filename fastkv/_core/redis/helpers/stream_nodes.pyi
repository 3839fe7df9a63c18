from fastkv._core.redis.commands.stream_state import Stream
from fastkv._core.redis.context import Context
from fastkv.rdb.cursor import Cursor

def add_entries(c: Context, stream: Stream, cursor: Cursor) -> None: ...
