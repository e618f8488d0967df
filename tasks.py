"""The manual setup of an etcd cluster as Invoke tasks. `inv --list` shows them all.

Each task below replaces the manual step in its comment. The README maps these steps to
their templates, scripts and checks, and docs/invoke.md shows how to add your own task.

Importing the tasks patches Invoke's command line (etcdops/cli/invoke_hooks.py). They
connect with Fabric, but open their own SSH channels instead of calling its run().
"""

from pathlib import Path

from etcdops.cli.developer_tasks import add_developer_tasks
from etcdops.cli.tasks import build_collection

# isort: off
# Set up the cluster
from etcdops.cli.tasks.certificates import gen_ca  # cfssl gencert -initca
from etcdops.cli.tasks.certificates import gen_server_cert  # cfssl gencert -ca=ca.pem
from etcdops.cli.tasks.cluster import install  # curl, tar and scp the etcd binaries
from etcdops.cli.tasks.cluster import distribute  # scp *.pem to /etc/etcd/ssl
from etcdops.cli.tasks.cluster import configure  # write etcd.conf and etcd.service
from etcdops.cli.tasks.cluster import start  # systemctl start and enable etcd
from etcdops.cli.tasks.health import health  # etcdctl endpoint health
from etcdops.cli.tasks.cluster import deploy  # all of the above, in one run

# Back up and restore
from etcdops.cli.tasks.backup import backup  # etcdctl snapshot save
from etcdops.cli.tasks.restore import restore  # etcdctl snapshot restore, on each host

# Change the members
from etcdops.cli.tasks.health import members  # etcdctl member list
from etcdops.cli.tasks.members import remove_member  # etcdctl member remove
from etcdops.cli.tasks.members import add_member  # etcdctl member add, then start it

# Everyday commands
from etcdops.cli.tasks.keys import keys  # etcdctl get --prefix --keys-only
from etcdops.cli.tasks.keys import put  # etcdctl put
from etcdops.cli.tasks.keys import del_  # etcdctl del
from etcdops.cli.tasks.health import status  # etcdctl endpoint status
from etcdops.cli.tasks.members import move_leader  # etcdctl move-leader
# isort: on

# The guide's steps come only from the imports above. This adds the tasks that go beyond
# the guide, such as `upgrade`.
ns = build_collection(globals(), add_guide_steps=False)
add_developer_tasks(ns, Path(__file__).parent)  # `test` and `dev.*`
