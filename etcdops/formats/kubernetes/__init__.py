"""Interpret the Kubernetes objects that are stored in etcd.

This package reads object metadata, traces cascading deletions, and works out which
objects can be restored into a running cluster and in which order. It does not connect
to hosts or use Kubernetes's schemas.

An object is "opaque" if its value cannot be decoded, usually because it is encrypted at
rest. A "container" is a Namespace or a CustomResourceDefinition (a "definition"), whose
deletion also deletes the objects in it. A "claim" is a PersistentVolumeClaim.
"""
