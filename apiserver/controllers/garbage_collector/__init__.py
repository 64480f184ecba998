"""Cascading deletion by owner references. Upstream: pkg/controller/garbagecollector.

controller        deletes the objects whose owners are gone
dependency_graph  the owners and dependents of all objects
"""
