"""Upgrade or downgrade a running cluster, one member at a time.

etcd can change by only one minor version at a time, so ``upgrade`` splits a change into
version steps, and ``rolling_upgrade`` carries out each of them as a rolling restart.
The other modules handle config.yaml, the plan, and etcd's requirements for particular
steps.
"""
