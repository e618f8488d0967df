"""Detect writes that the cluster acknowledged but has since lost.

rollback.py detects that the entire cluster has reverted to older data.
diverged_member.py detects that one member has writes that the others do not.
last_copy.py runs both checks before a task sets a member's data aside.
"""
