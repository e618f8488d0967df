"""Upkeep: routine, unattended maintenance of a cluster.

Each run inspects the cluster and the store, and runs only the jobs that are due, such
as renewing certificates, taking and testing backups, and reclaiming space.
``due_jobs.py`` defines the jobs, ``upkeep.py`` runs them, and ``schedule.py`` installs
a timer on the control machine.
"""
