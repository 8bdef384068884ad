"""Screens on which the reader schedules programs that use etcd. docs/course/chapters.md has their format.

=============  ==========================================================================
``etcd``       raftkv's state machine and watches, as one server that never fails
``source``     compiles a screen's code, so that endless loops and missing awaits are found
``process``    one run of one program, which stops before each call
``client``     ``raftkv.client.Client``, with the scheduler in place of the network
``library``    what a program may import, with the scheduler's time, randomness and output
``world``      the programs and the store together: the moves, and the check of a goal
``search``     tries the short schedules for one that does harm
``frames``     what the picture shows after a move, and its caption
``attempts``   the functions that the page calls
``screen``     reads such a screen from a chapter
=============  ==========================================================================

A browser gets this package only when it opens such a screen.
"""
