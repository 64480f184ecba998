"""The node itself: its configuration, addresses, registration and heartbeats, and evictions under pressure.

Start with nodes.py.
"""
