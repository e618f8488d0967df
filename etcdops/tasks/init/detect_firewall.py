"""Add a ``firewall`` section to a new config.yaml if its hosts run a firewall."""

import json

from etcdops import atomic_file
from etcdops.remote.firewall.ports import read_firewalls
from etcdops.remote.runs.run import Run

CONNECT_TIMEOUT = 3  # seconds; short because the hosts may not exist yet
SECTION = """\
firewall:                       # deploy keeps the rules of {names} for etcd's ports
  clients: {networks}   # who may connect to the client port, beside the members
"""


def add_firewall(run: Run) -> None:
    """Inspect the hosts, and append the section if any of them runs a firewall.

    Clients are assumed to be on the same networks as the members.
    """
    ssh = run.config.ssh.model_copy(update={"connect_timeout": CONNECT_TIMEOUT})
    short_timeout_run = run.with_config(run.config.model_copy(update={"ssh": ssh}))
    hosts = read_firewalls(short_timeout_run, run.names)
    firewalls = {host.firewall.name for host in hosts.values() if host.firewall}
    if not firewalls:
        if unreachable := ", ".join(hosts.errors):
            run.ui.line(f"could not check for a firewall on {unreachable}")
        return
    names = " and ".join(sorted(firewalls))
    networks = sorted({network for host in hosts.values() for network in host.networks})
    section = SECTION.format(names=names, networks=json.dumps(networks))
    content = run.path.read_bytes() + section.encode()
    atomic_file.write([atomic_file.NewFile(run.path, content, 0o644)])
    run.ui.line(
        f"found {names}: deploy will open the client port to"
        f" {', '.join(networks) or 'the members only'}, as set in firewall.clients"
    )
