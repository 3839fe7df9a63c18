"""`fastkv import --follow`: follows a running Redis as its replica (ADR 79).

* `errors`: why following stops or starts over; `progress`: the phase and the counts
* `server`, `primary`: the Redis; `link`: receives its snapshot, and its stream into a `spool`
* `observer`: keeps Redis from relying on the link as on a replica
* `snapshot`, `translator`: turn those into writes; `functions`: copies function libraries
* `stale_marks`, `documents`: note which JSON documents have changed, and copy them by value
* `target`: applies writes exactly once, together with the position in the stream
* `deadlines`: keeps keys from expiring before Redis deletes them
* `importer`: the loop that loads and applies; `cutover`: ends it; `handover`: between their processes
* `fence`, `sentinels`: keep the primary and its replicas from accepting writes after the cutover
"""
