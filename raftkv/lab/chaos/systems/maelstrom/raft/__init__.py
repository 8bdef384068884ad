"""Raft's rules, checked on the messages of Maelstrom's tutorial, for chaos runs and the project's grader."""
