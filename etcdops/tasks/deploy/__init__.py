"""Deploy the cluster, start, stop and restart its members, and reboot their hosts.

``deploy`` compares each host with config.yaml and applies the differences. The other
tasks control the etcd service or the host itself. Rolling restarts and reboots proceed
one member at a time and wait for a healthy cluster in between (the health gate).
"""
