"""`fastkv import --follow`: follows a running Redis as its replica (ADR 79).

* `command`: connects the parts; `errors`: why following stops or starts over; `progress`: shows the phase and the lag
* `primary`: the Redis; `link`: receives its snapshot, and its stream into a `spool`
* `snapshot`, `stream_parser`, `translator`: turn those into writes
* `target`: applies writes exactly once, together with the position in the stream
* `deadlines`: keeps keys from expiring before Redis deletes them
* `follower`: the loop that loads and applies; `cutover`: ends it
"""
