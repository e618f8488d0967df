"""Execute a recovery plan: fetch its backups and WAL, and replay them.

The planner (``recovery.plan``) sees only a listing of the store. Damage comes to light
only when files are read, so execution records it and requests a new plan.
"""
