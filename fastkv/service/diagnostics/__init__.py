"""What an operator needs to find the cause of a problem (docs/diagnosis.md, docs/adr/0084).

* `reports`: the administrative requests, and collecting their results from all nodes
* `slow_log`, `latency`: what has been slow
* `hot_keys`, `key_usage`: which keys are used most, and which take the most space
* `key_tree`: the keys as folders, for the console
* `live_settings`: the settings that change without a restart
"""
