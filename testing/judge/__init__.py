"""Injects faults into a cluster, and compares its list of problems with the work that the workers really do."""
