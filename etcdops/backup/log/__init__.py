"""The cluster's log in the store (``backup.continuous``): how it comes there, how far
it reaches, and when it is deleted."""
