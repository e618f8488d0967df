"""The context in which a task executes.

A *run* is one invocation of a task. ``Run`` holds its options, configuration,
connections and output. A run that changes something also has an ``Operation``, which
holds the cluster lock and writes the run record, and it defers Ctrl-C to a safe point.

The package also manages state on the control machine (local records and systemd units),
sends notifications, and parses the times that users type.
"""
