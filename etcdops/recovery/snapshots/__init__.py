"""Take snapshots of members, and open and verify the snapshots that users specify.

A snapshot is a copy of a member's database. A backup is a stored snapshot together with
its manifest, a JSON file that describes it. Scheduled backups are taken by the hosts
themselves and kept there.
"""
