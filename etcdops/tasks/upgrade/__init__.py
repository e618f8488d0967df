"""Change the etcd version of a running cluster, one member after the other."""
