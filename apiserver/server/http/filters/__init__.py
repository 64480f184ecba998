"""What applies to a request whichever handler serves it: access checks, limits, timeouts and counters.

Upstream: apiserver/pkg/endpoints/filters and apiserver/pkg/server/filters.
"""
