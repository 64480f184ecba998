"""Clocks, backoff and latency histograms. Each module can be used on its own.

clock            injectable clocks, and exponential backoff
timers           clocks with timers, for asyncio
agenda           finds the objects that are due at a tick, without visiting the others
steady_time      time since the epoch that ignores the steps of the wall clock
timeouts         a timeout that does not count stalls of this process
unpatched        the system's clocks and asyncio.sleep, out of the reach of a test's mocks
histogram        latency histograms, for metrics
"""
