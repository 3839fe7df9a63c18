"""The interpreter for scripts: Lua 5.1 through its C API, with the libraries of Redis (docs/adr/0066).

* `capi` loads the C API. `limits` enforces the limits on time and memory.
* `interpreter` compiles and runs scripts, and has the `redis` library. `conversion` converts replies.
* `sandbox` builds the read-only globals. `patterns`, `cjson`, `cmsgpack` and `binary` are libraries.

Lua raises errors with `longjmp`, and any call that allocates can do so. That would leak the Python references of the
frames in between. So every function that Lua calls is `nogil`, although the GIL is held: the compiler then rejects
Python objects in it. Python work is done in `with gil` functions that call nothing that can raise a Lua error.
"""
