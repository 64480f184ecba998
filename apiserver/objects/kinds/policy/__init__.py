"""policy/v1: PodDisruptionBudget (PDB)."""
