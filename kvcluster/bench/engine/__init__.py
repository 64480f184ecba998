"""The engine of watch tests."""
