# A sample cluster for the Vagrant lab. docs/config.md describes every setting.
cluster:
  name: etcd-cluster          # cannot be changed after the first deploy
  version: 3.6.18             # the etcd release to install
  tls: true                   # set to false for plain HTTP
members:                      # one member per host; use three or five
  - {name: etcd01, address: 192.168.40.100}
  - {name: etcd02, address: 192.168.40.101}
  - {name: etcd03, address: 192.168.40.102}
ssh:
  user: vagrant               # root, or an account with sudo
  key: ~/.vagrant.d/insecure_private_key
  known_hosts: .vagrant/known_hosts   # separate, because new VMs have new keys
  host_keys: accept-new       # or strict, to reject unknown host keys
  connect_timeout: 30         # in seconds; emulated machines are slow
# firewall:                   # uncomment if the box enables firewalld or ufw
#   clients: [192.168.40.0/24]
pki:
  dir: pki                    # the CAs and private keys; keep a secure copy
  leaf_lifetime: 87600h       # ten years; shorten it once upkeep is scheduled
backup:
  dir: backups                # the directory for backups
