"""One run of a task: what it works with, and the lock, the record and Ctrl-C of a run
that changes something."""
