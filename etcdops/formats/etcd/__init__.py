"""Interpret etcd's responses, and record its releases, flags and known bugs.

The central type is ``View`` (etcdctl_output.py), which holds what one member reports
about itself. Other modules use the views of all members to decide whether the cluster
is healthy and, if it is not, what the operator should do. Nothing in this package
connects to a host.
"""
