"""Checks properties that hold for most operators, with scenarios that are derived from samples. Read `scripts` first.

samples      reads the samples, and finds the CRD and the companions of each
changes/     derives changes of a sample from its schema
survey       finds those that the server accepts
scripts      the steps of each check, and the goal after each
dependents   the steps that delete or edit what the operator has created
goals        decides whether a state meets a goal, with the comparison of the runs with a fault
contacts     recognizes that the operator has tried to talk to a simulated pod
sample_runs  the runs that create a sample: references, and the one that watches it stay idle
check_runs   the runs that execute checks
wording      the sentence and the steps that describe a violation
study        all runs for one sample, and the confirmation of failures
checker      drives the studies of all samples; the entry point
"""
