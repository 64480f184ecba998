"""The response streams of watches: their start, their events, their bookmarks and their timeouts.

Start with watching.py.
"""
