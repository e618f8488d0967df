"""Takes snapshots of the members, and finds and verifies those that a command names."""
