"""`fastkv txn`: executes a transaction written as text or JSON.

* `builder`: the operations that both formats share, and their results
* `text_format`, `json_format`: the two parsers
* `command`: the command
"""
