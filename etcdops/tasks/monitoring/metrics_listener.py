"""Determine whether Prometheus scrapes a separate listener or the client port."""

import re

from etcdops.config.settings import Config


def needs_certificate(config: Config) -> bool:
    return config.cluster.tls and not metrics_port(config)


def metrics_port(config: Config) -> int:
    """Return the port of an externally reachable HTTP metrics listener, or 0."""
    urls = str(config.cluster.settings.get("listen-metrics-urls", ""))
    match = re.search(r"http://(0\.0\.0\.0|\[::\]|\{address\}):(\d+)", urls)
    return int(match[2]) if match else 0
