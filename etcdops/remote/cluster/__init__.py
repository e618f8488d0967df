"""Cluster-wide operations that several tasks share.

The main ones are the health gate (wait until every member is healthy), the rolling
restart, and pushing files to the hosts. The package also reads and writes keys,
compares the members' data, and issues, tests and revokes their certificates.
"""
