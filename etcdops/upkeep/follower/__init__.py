"""Fetches the log from the members, and puts it into the store."""
