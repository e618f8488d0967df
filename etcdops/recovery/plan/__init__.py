"""Decide which backup and which part of the WAL reach a recovery target.

A *timeline* is the life of the cluster under one cluster ID; each first deploy, restore
or recovery starts a new one. The *chosen* timeline is the one that the operator has
made current, according to the *timeline records* in the store. The *catalog* groups
backups and WAL by timeline, and the planner selects from it.

A *base* is a backup from which the WAL can be replayed. A *rescue* backup holds the
data that a restore or recovery replaced, and is never a base.

Planning is pure: it reads neither files nor the clock.
"""
