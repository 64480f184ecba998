"""Finds the bugs of an operator: runs one scenario again and again, each time with one fault at another point.

results     the data types: points, faults, runs, alarms and the result
end_state   records the objects at the end of a run, and how often each was created and deleted
masks       what is not compared: times, UIDs and addresses by rule, and the user's masks
names       names without their random parts
fields      flattens objects into fields that can be compared
comparison  what the reference runs agree on, and how a run differs from it
report      the alarms as text
rbac        the smallest roles that allow the requests of all runs
"""
