"""`apiserver explore`: finds bugs in an operator, using a YAML scenario. The engine is apiserver.cluster.explore.

command   runs the exploration, and chooses the exit code
steps     reads the scenario
formats   the result as text, JSON or JUnit XML
"""
