"""JSON documents. A document is stored as its normalized text, which commands search and splice (docs/adr/0141).

| Module | Job |
|---|---|
| `text` | Finds the values in normalized text, within a request's limits |
| `normalize` | Checks a client's JSON, and converts it to that text |
| `path_syntax`, `paths` | Parses a path, and selects its values |
| `patterns` | Runs the regular expressions of filters |
| `fields` | Finds an object's fields by name |
| `output` | Builds replies and changed documents |
| `values` | Reads, compares, merges and formats values |
| `reads`, `writes` | The commands, which `commands/documents.pyx` declares |

A command may handle millions of values, and must be able to pause between them. So each loop spends from the `Budget`,
and no list holds a tuple for each value: sorting, collecting or freeing those could not pause.
"""
