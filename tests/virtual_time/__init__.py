"""Checks the promises of virtual time (docs/reference/clock.md)."""
