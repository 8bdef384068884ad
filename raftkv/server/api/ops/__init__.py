"""Endpoints for operators: health, metrics and versions."""
