"""What etcd and Kubernetes store and answer. Nothing here reaches a host."""
