"""Monitoring with Prometheus and Grafana.

``prometheus_files.py`` generates their configuration. ``export_metrics.py`` installs a
timer on the hosts that exports additional metrics through node-exporter.
``expiry.py`` finds the certificates that are due for renewal.
"""
