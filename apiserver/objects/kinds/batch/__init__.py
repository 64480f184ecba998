"""batch/v1: Job and CronJob, whose pods run to completion.

Upstream: pkg/apis/batch.
"""
