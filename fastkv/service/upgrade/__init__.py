"""Code that runs only while a cluster still uses the protocol version of an older release.

A new cluster never runs it. Each module names the version from which it can be deleted. `node/upgrade.py` has the
few substitutes that the node itself needs.
"""
