"""The server process: event loop, sockets, threads and metrics around a node. The entry point is `runtime.run`."""
