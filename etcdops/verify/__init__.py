"""The pytest-testinfra checks that the verify task runs against every host."""
