"""The task that writes old keys or Kubernetes objects back into a running cluster.

It starts in restore_keys.py or restore_objects.py.
"""
