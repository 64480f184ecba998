"""Finds the bugs of an operator: runs one scenario again and again, each time with one fault at another point.

results   the data types: points, faults, runs, alarms and the result
"""
