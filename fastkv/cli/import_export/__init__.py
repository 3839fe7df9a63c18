"""Keys and values as files: `fastkv export` and `fastkv import`.

* `exporting`, `importing`: the two commands
* `entries`: what every reader yields: a key and its value, or why a part of the file is neither
* `expiry`: TTLs, deadlines and leases, as files spell them
* `text`: a file's text, whatever encoding it was saved in
* `recognise`: which kind of file it is, by what it begins with
* `documents`: JSON: fastkv's own lines, plain objects, and what Consul exports
* `etcd`: what `etcdctl` prints
* `from_redis`: a Redis that runs
* `rdb`, over `rdb_bytes`: the file that a Redis has saved
* `table`: CSV, as programs and spreadsheets write it
* `cells`: the escaping that keeps a CSV cell text in a spreadsheet
* `storing`: writes the entries that differ from the store
"""
