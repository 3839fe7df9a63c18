"""The operator test for a cluster with sites. It shares the machines, faults and edits of the package above.

* `plan`: the steps that a seed selects; `steps`: the commands, outages and disasters
* `world`: the machines of each site, and the links between the sites; `commands`: what status 0 claims
* `history`: the acknowledged writes, and which may be lost; `client`: reads and writes through one node
* `checks`: what holds after every step
* `advice`: repairs the cluster as the commands and the nodes advise
* `reverts`: the product with one fix removed
"""
