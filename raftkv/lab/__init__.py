"""The lab, and the parts of the store that it builds on: local clusters, their faults, and users' cores.

The import contracts in ``pyproject.toml`` say which is which. The store imports nothing of the lab.
"""
