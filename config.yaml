# The cluster that the tasks of this project work on. Every key: docs/config.md
cluster:
  name: etcd-cluster          # names the cluster in messages and in its token
  version: 3.6.14             # the etcd release
  tls: true                   # false: plain http
members:                      # name, address; optional: ssh (host or alias to reach it), port
  - {name: etcd01, address: 192.168.40.100}
  - {name: etcd02, address: 192.168.40.101}
  - {name: etcd03, address: 192.168.40.102}
ssh:
  user: vagrant               # anyone with sudo; a password prompt when sudo asks for one
  key: ~/.vagrant.d/insecure_private_key
  known_hosts: .vagrant/known_hosts   # a file of the lab's own: VMs come and go with new keys
  host_keys: accept-new       # strict | accept-new
  connect_timeout: 30         # seconds; emulated machines are slow
# firewall:                   # for a box on which firewalld or ufw is on
#   clients: [192.168.40.0/24]
pki:
  dir: pki                    # keys never leave it, but for each member's own
backup:
  dir: backups
