"""`apiserver explore`: finds the bugs of an operator with a scenario in YAML. The engine is apiserver.cluster.explore.

command   runs the exploration, and chooses the exit code
steps     reads the scenario
formats   the result as text, JSON or JUnit XML
"""
