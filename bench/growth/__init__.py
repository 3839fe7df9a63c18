"""Checks that no operation's cost grows faster with the data than Redis or etcd documents.

`redis_cases` and `other_cases` are the tables, `fixtures` has their data, and `cases` says what a case may cost.
"""
