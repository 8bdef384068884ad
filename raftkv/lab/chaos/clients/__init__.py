"""Clients that run workloads against the system under test."""
