"""Grading: a submission runs in a sandbox and only answers requests; the grader decides everything.

::

    judge (this process, trusted)               worker (a sandboxed process, untrusted)
      scripts, network, disks, invariants  <--    scripts and the student's class,
      responses read from the pipe                on a copy of raftkv without the solutions

Both processes run the same scripts as ``raftkv learn check``. In the worker, the student's code handles each
call, and the result goes into a pipe: the return value, the messages sent, and the core's status. The judge
makes the same calls, takes their results from the pipe, and checks the invariants on them. A submission
therefore cannot claim success by printing, returning or writing anything. To pass, it must respond as a
correct core does.

An exercise without cases (the quiz, or invariants to write) sends explicit queries through the pipe.

================  =======================================================================================
``package``       builds the sandbox's copy of raftkv, without the functions that the student must write
``sandbox``       locks down a process: no files, sockets, processes or threads; bounded memory and CPU
``imports``       loads the libraries that a submission asks for; ``own_files`` imitates its directory
``worker``        the sandboxed process, which loads the submission and responds
``supervisor``    starts a worker, reads its responses and enforces timeouts
``scripts``       the sequence of scripts that both processes run
``codec``         serialization for the pipe, which cannot carry code
``remote``        proxies for objects and cores in the sandbox
``judge``         grades a class; the salt and the student's id select the random scripts
``call_log``      records the calls of a submission's methods during a run
``questions``     turns those calls into follow-up questions for the teacher to ask
``similarity``    fingerprints answers and compares them within a class
``roster_file``   reads a roster; ``spreadsheet`` reads and writes CSV
``uploads``       lists and reads the files in a directory or zip archive
``submissions``   groups those files by owner, and picks the answer to each exercise
``matching``      matches owners to the students on a roster; ``gradescope_export`` names them first
``roster``        joins these into the students of a class, with warnings about files that are not graded
``twists``        assigns the variants of exercise 14, and finds them again for a later roster
``decisions``     reads the teacher's decisions; ``cases`` lists what still needs one
``gradebooks``    writes import files for Canvas and Moodle
``returns``       writes the archive with which those sites hand back the feedback
``formats``       writes grades for Gradescope, JUnit, CSV and HTML (``class_page``)
``kit``           writes an autograder for Gradescope or GitHub Actions, which runs ``autograder``
``wheel``         archives raftkv itself, for a kit and for the site
``review``        writes the follow-up questions and the similar answers as text
================  =======================================================================================

The sandbox is not a virtual machine. docs/course/grading.md says what it prevents on each system.
"""
