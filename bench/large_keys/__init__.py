"""Compares the CPU time of every Redis command on large inputs with Valkey's.

`cases` has the commands, `inputs` their data, and `server` measures them.
"""
