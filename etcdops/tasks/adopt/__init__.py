"""Take over a running cluster that was built by hand, or by another tool."""
