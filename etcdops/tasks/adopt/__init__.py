"""Take over a running cluster that was set up by hand or by another tool.

Adoption has two stages. ``adopt`` inspects the running members and describes them in
config.yaml and pki.dir, without restarting anything. The *first deploy* then restarts
them one at a time under the etcdops unit. Members that run in containers stay with
their *manager*, such as kubeadm or Podman, unless ``migrate_from_kubeadm`` moves them
to systemd.

``running_etcd`` parses what the hosts report, ``preflight`` decides whether the cluster
can be adopted, and ``differences`` lists what the first deploy will change.
"""
