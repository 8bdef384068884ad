"""One package per exercise. ``raftkv.classroom`` explains how to add one."""
