"""destroy: removes a whole cluster from its hosts."""
