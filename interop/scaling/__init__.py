"""Scales a cluster with the settings of the Helm chart while stock clients start. CONTRIBUTING.md describes the test."""
