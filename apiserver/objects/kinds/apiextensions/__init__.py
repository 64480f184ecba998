"""apiextensions.k8s.io/v1: CustomResourceDefinitions (CRDs)."""
