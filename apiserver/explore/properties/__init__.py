"""Derives scenarios from a sample, and checks the properties that most operators have."""
