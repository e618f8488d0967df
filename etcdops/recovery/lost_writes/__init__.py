"""Finds writes that the cluster had acknowledged, and no longer has.

rollback.py: has the whole cluster gone back? diverged_member.py: does one member have
more than the others? last_copy.py asks both before a task sets data aside.
"""
