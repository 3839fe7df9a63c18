"""The replicated state machine, which carries out the commands in the log.

* `state`: keys with their revisions, applied one committed run at a time; when to write a checkpoint.
* `checkpoint`: one that is under way, and how fast it has to be written.
* `store`: what it needs of the durable store below, implemented by `storage`.
* `views`: views that are kept open for a while, so that all pages of a listing show one state.
* `commands`: describes entries of the log for people.

`_core.operations` decides what an operation does to a key, and `_core.state.apply` carries it out. Everything here is
deterministic: equal entries make equal states.
"""
