"""Keys and values as files: `fastkv export` and `fastkv import`.

* `exporting`, `importing`: the two commands
* `entries`: what every reader yields: a key and its value, or why a part of the file is neither
* `text`: a file's text, whatever encoding it was saved in
* `recognise`: which kind of file it is, by what it begins with
* `documents`: JSON: fastkv's own lines, and what Consul and etcd export
* `from_redis`: a Redis that runs
* `rdb`, over `rdb_bytes`: the file that a Redis has saved
* `table`: CSV, as programs and spreadsheets write it
"""
