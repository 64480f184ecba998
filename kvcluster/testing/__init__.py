"""The logic of the pytest fixture `etcd`, and what `kube` shares with it. kvcluster/pytest_plugin.py is the entry point.

fixture        the arguments of a test, and its cluster
reports        adds the state of its clusters to the report of a failed test
unittest_case  ClusterTestCase: the same checks for unittest
unused_faults  fails a test whose fault has had no effect, or in whose callback a check has failed
"""
