"""Turns the runs into an outcome, and shows it. `conclusion` is the entry point.

conclusion        finds the alarms and the warnings, and raises the error for the outcome
claims            what the exploration claims, with its evidence, and the outcome
accepted          the file of accepted alarms
causes            groups the failed runs by their probable cause
denials           the verdict for a run in which RBAC has denied a request
slow_timers       suggests a faster clock
progress          the progress bar, or a line for each result
report            the result as text, with the help of `layout`
layout            the indentation and the sections of the text
evidence          the requests and the log of one run
matrix            the table of what was tried
coverage          the properties and the fields that were checked
json_report       the result as JSON
artifacts         keeps the logs, requests and states of all runs
"""
