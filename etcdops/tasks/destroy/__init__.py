"""The ``destroy`` task, which removes an entire cluster from its hosts."""
