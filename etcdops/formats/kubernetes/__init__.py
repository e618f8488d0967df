"""Kubernetes' objects in etcd: what they are, how they are deleted, and in which order
they can come back. Nothing here reaches a host, or has Kubernetes' schemas."""
