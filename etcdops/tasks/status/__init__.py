"""Tasks that inspect a cluster: status, health, members, logs, who and others.

They are read-only, apart from the commands that the operator runs through ``ssh``.
``status`` has three stages: collect.py gathers the state, verdict.py evaluates it, and
status.py prints the result.
"""
