"""Bringing data back: a whole cluster, single keys, or what survives on its hosts."""
