"""One host: what is on it, what should be on it, how it gets there, and reasons to
refuse."""
