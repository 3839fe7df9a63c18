"""The local cluster that `fastkv cluster up` runs.

* `plan`: the nodes, their ports and configuration, and checks before the start
* `readiness`: polls the nodes until they agree on a leader
* `supervisor`: runs the nodes in the foreground
* `detached`: runs the nodes in the background, and records them so that they can be stopped
* `processes`: finds and signals node processes, safely against PID reuse
* `secure`: the certificates and the administrator for `--secure`
* `postgres`: converts `--postgres` to settings
"""
