"""The tasks, in one package for each subject. No package below this one has a task."""
