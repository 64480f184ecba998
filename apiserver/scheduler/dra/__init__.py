"""Dynamic resource allocation (DRA): the state and the writes of the plugin DynamicResources.

The allocator is in devices/, which is imported only when it is needed.
"""
