"""Inspect a host, compute its desired state, and apply the difference.

``facts`` reads the host facts: the current files, unit, process and member status.
``desired`` lists the resources that the host should have, ``resources`` compares them
with the facts, and ``apply`` makes the resulting changes. Before anything is changed,
``preflight`` looks for reasons to refuse the run.
"""
