"""The log in the store (``backup.continuous``): its files, how far they reach, and when
they are deleted. upkeep/follower/ brings it there."""
