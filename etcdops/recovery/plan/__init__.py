"""Decides which backup and which WAL lead to a target. It reads no file or clock."""
