"""Keyspace notifications name the events that Redis names, and ordinary watchers see only changes."""

import shlex
from contextlib import closing

from fastkv._core.state.changes.history import Cause
from fastkv._core.state.changes.key_events import EVENT_NAMES
from fastkv.api.redis.replies import encode
from fastkv.service.access.principal import UNRESTRICTED
from fastkv.service.requests.results import Events, Failure
from fastkv.wire.requests import Watch
from tests.api.redis.real_redis import RealRedis, installed

COMMANDS = """
set a 1|set a 2 ex 1000|persist a|expire a 1000|incr a|incrbyfloat a 0.5|append a 1|setrange a 0 7|setbit b 1 1
mset c 1 d 2 c 3|rename c e|copy e f|move f 1|getdel e|del a b missing|getex d ex 100|expire d -1|del missing
rpush l 3 1 2 4 5 6|lpush l 0|linsert l before 1 9|lset l 0 8|lrem l 1 9|sort l store m|ltrim l 0 4|lpop l|rpop l
lmove l l left right|lmove l n left right|lpop l 10|hset h f 1|hincrby h f 1|hincrbyfloat h f 0.5|hdel h f
sadd s 1 2 3|sadd s 1|srem s 1|smove s t 2|sunionstore u s t|sinterstore v s u|sdiffstore w u s|spop s
zadd z 1 a 2 b 3 c 4 d 5 e 6 f 7 g|zincrby z 1 g|zunionstore y 1 z|zinterstore y 1 z|zdiffstore y 1 z
zrangestore y z 0 1|zrem z a|zpopmin z|zpopmax z|zremrangebyscore z 3 3|zremrangebyrank z 0 0|zremrangebylex z - +
xadd x 1-1 f v|xadd x 2-1 f v|xadd x maxlen 2 3-1 f v|xgroup create x g 0|xgroup createconsumer x g c
xreadgroup group g d streams x >|xack x g 2-1|xgroup setid x g 0|xgroup delconsumer x g c|xgroup destroy x g
xdel x 2-1|xsetid x 9-9|xtrim x maxlen 0
pfadd i a|pfadd i a|pfmerge j i|geoadd g 13 52 a|georadius g 13 52 1 km store k|georadius g 0 0 1 km store k
geosearchstore k g frommember a byradius 1 km
multi|set p 1|rpush q 1|incr p|lpop q|del p|exec
eval "redis.call('sadd', 'r', 1) redis.call('expire', 'r', 100) redis.call('set', 'p', 1) redis.call('del', 'r')" 0
""".replace("\n", "|").strip("|").split("|")  # fmt: skip


@installed
def test_a_subscriber_receives_what_redis_sends(served, conn, tmp_path):
    subscriber, seen = served.connect(), b""
    subscriber("psubscribe __key*")
    with closing(RealRedis(tmp_path, 2, ["--notify-keyspace-events", "KEA"])) as redis:
        redis(b"psubscribe", b"__key*", connection=1)
        for command in COMMANDS:
            arguments = [word.encode() for word in shlex.split(command)]
            redis(*arguments)
            assert not isinstance(conn(*arguments), Exception), command
            ours, theirs = subscriber.output(), redis.messages(1)
            if command.startswith("move"):      # there is no order between databases
                assert sorted(ours.split(b"*4")) == sorted(theirs.split(b"*4"))
            else:
                assert ours == theirs, command
            seen += ours
    unseen = {name for name in EVENT_NAMES.values() if b"__:%b\r\n" % name not in seen}
    unseen -= {name for name in unseen if name.startswith(b"json.")}        # this Redis lacks the module
    assert unseen == {b"evicted", b"expired", b"restore", b"hexpire", b"hexpired", b"hpersist"}


def test_a_woken_pop_and_an_expiry_are_reported_once(served, conn):
    subscriber, blocked = served.connect(), served.connect()
    subscriber("subscribe __keyspace@0__:q")
    blocked.send("blpop q 0")
    conn.until_blocked(1)
    conn("rpush q a")
    assert blocked.answer() == [b"q", b"a"]
    conn("sadd q a")
    conn("pexpire q 100")
    served.node.pass_time(0.2)
    conn("hset q f v")
    assert subscriber.messages() == [b"rpush", b"lpop", b"del", b"sadd", b"expire", b"expired", b"hset"]


def test_an_event_channel_carries_only_its_event(served, conn):
    subscriber = served.connect()
    subscriber("subscribe __keyevent@0__:xgroup-create")
    for command in ("set a 1", "xadd x * f v", "xgroup create x g 0", "del x"):
        conn(command)
    assert subscriber.output() == encode([b"message", b"__keyevent@0__:xgroup-create", b"x"], 2)


def test_a_write_through_another_api_is_a_set(served, conn):
    subscriber = served.connect()
    subscriber("subscribe __keyspace@0__:k")
    conn("set k 1 ex 100")
    served.node.put("k", "v")
    assert subscriber.messages() == [b"set", b"expire", b"set"]


def test_a_watcher_sees_only_the_changes(served, conn):
    received: list[Events | Failure] = []
    request = Watch(b"", b"", after=served.machine.revision)
    conn.replies("set k 1 ex 100", "rename k l")
    cancel = served.node.call(lambda: served.service.kv.watch(UNRESTRICTED, request, received.append, lambda: 0))
    conn("expire l -1")
    served.node.call(cancel)
    changes = [(event.key, event.cause) for events in received if isinstance(events, Events) for event in events]
    assert sorted(changes) == [(key, cause) for key in (b"k", b"l") for cause in (Cause.CHANGED, Cause.DELETED)]
