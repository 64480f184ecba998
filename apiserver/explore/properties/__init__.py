"""Derives experiments from samples: the checks of properties, and the scenario for the faults. Read `scripts` first.

samples           reads the samples, and finds the schema and the companions of each
changes/          derives changes of a sample from its schema
accepted_changes  finds those that the server accepts
first_reference   the first run of a sample, which shows whether the operator works on it, and converges
life_cycle        the scenario for the faults
scripts           the steps of each check, and the goal after each
dependents        the steps that delete or edit what the operator has created
check_cases       turns scripts into experiments, and their recordings into results
goals             decides whether a state meets a goal, with the comparison of the runs with a fault
wording           the sentence and the steps that describe a violation
additions         the checks of `drift` in which another client adds an annotation to a dependent, and the operator should
                  keep it
"""
