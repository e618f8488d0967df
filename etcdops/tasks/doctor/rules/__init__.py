"""The rules that doctor and check apply, grouped by subject.

A rule is a function that evaluates an ``Inspection`` without contacting any host; see
rule.py. A rule's function name is normally its check name in the output, so it must not
change.
"""
