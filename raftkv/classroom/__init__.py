"""The course: exercises in which a student writes parts of Raft and gets a failure report for each bug.

Terms used in this package:

=============  ==========================================================================================
answer         the student's file
``Card``       a failure report
``Claim``      a property that an answer must satisfy: an invariant of Raft, or the subject of a test case
``rules``      the methods that the student writes. A ``Rule`` object, in contrast, is an invariant
``own``        the reference implementation
``Spec``       the small states of one method, and the results that are allowed in each
``Stage``      a test harness that runs the commands of a script
twist          a variant of an exercise in which one rule of Raft is changed
=============  ==========================================================================================

Adding an exercise
==================

An exercise is a package ``raftkv/classroom/exercises/exNN_name/``. Exercises are discovered by listing that
directory, so no other module changes. Copy ``ex02_vote``, replace the name and number in all of its files
(docs/course/teacher.md has the commands), and edit it. The package contains:

``__init__.py``
    ``EXERCISE``, an ``Exercise`` (``raftkv.classroom.exercise``) with the title, what the student writes, the
    estimated minutes and the ``check``. An exercise on the core also defines the student's base class:
    raftkv's core with the methods in question replaced by ``raise NotWritten``, so that ``super()`` is not an
    answer. The results of the student's methods are checked against the base class's return annotations,
    which must be plain types such as ``bool``. The base class may also provide helper methods.
``text.md``
    A one-page task: the goal, what Raft says, and what to write. It is followed by ``## Hint 1`` to
    ``## Hint 3``, and by ``## Why NAME`` for each property that needs an explanation (shown by ``raftkv learn
    why NAME``). NAME may also be a shared invariant. A hint with several methods has a list item for each,
    which starts with the method's name.
``stub.py``, ``solution.py``
    The student's starting point and the reference solution, with the same annotated methods. In an exercise
    on the core the class is ``MyRaft``, so that the file also runs in ``raftkv sim run --core
    exNN_name.py:MyRaft``, ``raftkv up --core`` and ``raftkv chaos run --core``.
``spec.py``
    ``SPECS``, the specification of each method (``raftkv.classroom.spec``).
``cases.txt``
    The properties, and a few scripts that show the harm of violating one; see below.

Its tests are ``tests/classroom/wrong/NN/*.py``, wrong answers whose first line ``# breaks NAME`` gives the
property that their report must name, and ``tests/classroom/right/NN/*.py``, other correct answers.
``tests/classroom/test_exercises.py`` finds both. ``tests/classroom/demands.txt`` ties each section of the
task to the properties that enforce it. ``python -m tests.classroom.mutants N`` mutates the solution and lists
the mutants that the check misses. Each exercise also has a lesson plan in docs/course/lessons.md.

Checks
------

``check(answer, effort)`` receives the loaded file (``answer.module``, ``answer.path``) and returns a ``Card``
or None. It must be deterministic, so it must not read the clock or depend on the order of a set. Test for the
fastest and simplest failures first. A correct answer should pass in about a second.

*Methods of the core* use ``CoreRules`` (``raftkv.classroom.core_rules``). It runs the specifications, the
cases and then random schedules, shrinks a failing schedule, and compares the run with raftkv's core. Pass it
the base class, the method names, the cases and ``specs=``. Pass ``kinds=`` if the random schedules need
further actions, such as snapshots, membership changes or reads (``raftkv.lab.rafttest.schedules``). An action
only returns a command.

*Other classes* (log recovery, a session table, a watch hub) get the same from ``ScriptCheck``
(``raftkv.classroom.script_check``). The exercise defines its commands (``put a 1``, ``crash keeping 5``) in a
``Stage`` of about forty lines, which runs them on the student's class or the reference, puts the output into
``lines``, and raises ``Broken`` on a failure. Its ``short_scripts`` enumerate the short sequences of
commands. ``ex08_reads/retries.py`` is an example.

*Anything else* (a quiz, or invariants to write) is a function that builds its ``Card`` from a ``Claim``, a
description of what was observed, and steps. ``CallTracer``, ``no_endless_call`` and ``place_of``
(``raftkv.classroom.answer``) observe the student's code, and ``shrink`` minimizes a script. For grading, such
an exercise needs ``EXERCISE.examine``, which queries the sandboxed file, and ``boxed.py``, which answers in
the sandbox. See ``raftkv.classroom.grading.package``; ``ex00_tape`` is the shortest example.

Cases
-----

Cases are separated by blank lines. Each starts with ``# NAME SECTION: sentence``, where SECTION is a section
of the thesis; reports add the paper's. For an invariant of ``raftkv.lab.invariants.rules`` or a property that
was declared earlier, ``# NAME`` is enough. A block without commands declares a property on each line, and a
block ``== NAME`` begins a stage. The commands for a core are those of ``raftkv.lab.rafttest.script``, where
``settle`` ends all faults. ``expect n2 ...`` requires its text to occur in the output since the previous
``expect``, or in n2's status. Any failure in a case is reported under the case's name::

    # one_vote_a_term
    cluster 3
    stand n1
    stand n3
    deliver n1->n2
    deliver n3->n2
    expect n2 does not vote for n3 in term 2

``python -m raftkv.classroom.rehearse N`` runs the cases of exercise N on the reference implementation and
prints the output that an ``expect`` can match.
"""
