"""Jobs and CronJobs. Upstream: pkg/controller/job, cronjob and ttlafterfinished.

controller          runs the pods of a Job
plan                counts the pods, and decides which ones to create or delete
status              the conditions of a Job
policies            podFailurePolicy and successPolicy
indexes             the completion indexes of Indexed Jobs
backoff             the delay after a failed pod
cron_job            creates Jobs on a schedule
ttl_after_finished  deletes finished Jobs
cron_timing         decides which scheduled time of a CronJob is due, and when the controller looks at the CronJob again
"""
