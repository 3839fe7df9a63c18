"""JSON documents. A document is stored as its normalized text, which commands search and splice (docs/adr/0141).

| Module | Job |
|---|---|
| `text` | Finds the values in normalized text, within a request's limits |
| `normalize` | Checks a client's JSON, and converts it to that text |
| `path_syntax`, `paths` | Parses a path, and selects its values |
| `values` | Reads, compares, merges and formats values |
| `reads`, `writes` | The commands, which `commands/documents.pyx` declares |
"""
