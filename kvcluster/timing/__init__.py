"""Clocks, backoff and latency histograms. Each module can be used on its own.

clock            injectable clocks, and exponential backoff
timers           clocks with timers, for asyncio
virtual_clock    a clock that tests control
histogram        latency histograms, for metrics
"""
