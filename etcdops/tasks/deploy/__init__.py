"""Bring the hosts to what config.yaml says; start, stop and restart the members, and
reboot their hosts."""
