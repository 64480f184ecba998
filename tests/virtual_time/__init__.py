"""Checks the promises of virtual time (docs/virtual-time.md)."""
