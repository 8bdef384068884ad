"""Replicated users, roles and permissions."""
