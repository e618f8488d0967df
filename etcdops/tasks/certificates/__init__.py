"""The tasks for the certificates of a cluster: make, list and replace them; turn TLS on
and off."""
