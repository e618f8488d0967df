"""Diagnose a cluster and its hosts: the doctor, check and verify tasks.

``doctor`` examines a deployed cluster, and ``check`` examines hosts before they are
deployed. Both collect an ``Inspection`` (inspection.py), apply the rules in rules/ to
it, and print the findings (findings_table.py). ``verify`` is separate: it runs the
pytest suite in ``etcdops.verify`` against the hosts.
"""
