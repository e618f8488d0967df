"""Looks at earlier keys and their changes, without making a database of them."""
