"""Add, remove, replace and move members."""
