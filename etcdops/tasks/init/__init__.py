"""init: writes a new project directory, or fetches one from the store."""
