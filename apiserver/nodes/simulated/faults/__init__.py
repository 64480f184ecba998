"""Fault injection: the handles that fail nodes and devices, and the rules that change what pods do."""
