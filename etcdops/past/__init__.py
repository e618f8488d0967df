"""How the keys were at an earlier moment, and what has happened to them since."""
