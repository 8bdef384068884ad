"""A system that a user describes in one class: ``--system FILE.py:CLASS``."""
