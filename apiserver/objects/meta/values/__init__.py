"""Parses, validates and formats the strings in Kubernetes objects that have a syntax of their own.

names              names, labels and keys
quantity           resource quantities, such as "64Mi"
times, time_zones  timestamps, durations and ages; the zones of CronJobs
cron               the schedules of CronJobs
addresses, urls    IP addresses, CIDRs and URLs, as Go parses them
"""
