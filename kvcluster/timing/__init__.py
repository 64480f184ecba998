"""Time. Each module can be used on its own.

clock            injectable clocks, and pauses between attempts
virtual_clock    a clock that tests control
histogram        counts of durations, for metrics
"""
