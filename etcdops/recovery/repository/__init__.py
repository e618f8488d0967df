"""The store as a whole: what it has, what it promises, and what is deleted from it."""
