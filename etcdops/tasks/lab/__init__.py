"""The lab: disposable Debian hosts that run in containers on the control machine.

The hosts boot systemd and accept SSH, so tasks treat them like real servers. An engine
(systemd-nspawn, Podman or Docker) runs them; engine.py defines its interface. lab.py
manages the set of hosts, and lab_tasks.py implements the lab.* tasks on top of it.
"""
