"""Parsers and models for what etcd and Kubernetes store and report.

Nothing in this package connects to a host.
"""
