"""Text as people write and read it: files, durations, flag values, and values in messages."""
