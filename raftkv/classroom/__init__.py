"""Exercises: write Raft yourself, and see why it broke.

How to add an exercise
======================

An exercise is a package ``raftkv/classroom/exercises/exNN_name/``. It is found by listing the folder: no
other module has to be touched. Copy ``ex02_vote``, put the new name and number into all of its files (the
teacher's guide, docs/classroom.md, has the commands), and change it. It holds

``__init__.py``
    ``EXERCISE``, an ``Exercise`` (``raftkv.classroom.exercise``): title, seam (what the student replaces),
    minutes, and ``check``. For rules of the core also the base class that the student fills in: raftkv's
    own core with the rule *taken out* (it raises ``NotWritten``), so that ``super()`` is no answer. Answers
    are held to the type that it returns by its signature, a plain one like ``bool``. What the student is not
    to write, but needs, may be a further method of the base.
``text.md``
    One page: the goal, what Raft says in plain words, what to write. Then ``## Hint 1`` to ``## Hint 3``,
    and ``## Why NAME`` for claims that deserve a reason (``raftkv learn why NAME``; also for rules that
    other exercises share).
``stub.py``, ``solution.py``
    What the student begins with, and one right answer: the same methods with their types. For rules of the
    core the class is ``MyRaft``, so that the same file runs in ``raftkv sim run --core
    exNN_name.py:MyRaft``, in ``raftkv up --core`` and in ``raftkv chaos run --core``.
``cases.txt``
    For rules of the core: schedules written by hand, see below.

And its tests: ``tests/classroom/wrong/NN/*.py``, answers that begin with ``# breaks RULE``, the name that
their card has to show; and ``tests/classroom/right/NN/*.py``, right answers written differently.
``tests/classroom/test_exercises.py`` finds them. ``python -m tests.classroom.mutants N`` mutates the
solution and lists the mutants that the check misses. The guide has a board plan for each exercise.

A check
-------

``check(answer, effort)`` gets the student's file, loaded (``answer.module``, ``answer.path``), and returns
a ``Card`` that says what is wrong, or None. The same answer and effort must give the same card: no clock,
no order of sets. Show the fastest and plainest failure first; a check takes about a second if all is right.

*Rules of the core* have their check ready, ``CoreRules`` (``raftkv.classroom.core_rules``): cases, then
random schedules; what fails is cut short and told beside what raftkv's own core does. Give it the base, the
names of the rules, the cases; ``kinds=`` if other things have to happen in random schedules
(``raftkv.lab.rafttest.schedules`` has them: snapshots, changes of the members, reads ...; each has to return its
command and carry out none itself).

*Other classes* (recovery from a log, a session table, a watch hub) get the same from ``ScriptCheck``
(``raftkv.classroom.script_check``), if the exercise says what its commands mean: a ``Stage`` of some forty
lines that puts the student's class, or raftkv's own, to work (``put a 1``, ``crash keeping 5``), tells in
``lines`` what happened, and raises ``Broken`` if that is wrong. ``core_rules.py`` and ``core_stage.py`` are
the example.

*Anything else* (a quiz, rules to write) is a function. It makes its ``Card`` of a ``Claim`` (name, section,
sentence), what was seen, and steps. ``Watch``, ``no_endless_call`` and ``place_of``
(``raftkv.classroom.answer``) tell what the student's code did; ``shrink`` cuts a script short. To be graded
it needs ``EXERCISE.examine``, which asks a file that is locked up, and ``boxed.py``, which answers there: see
``raftkv.classroom.grading.package``, and ``ex00_tape`` for the shortest one.

Cases
-----

Blocks between empty lines: ``# NAME SECTION: sentence`` and commands; for a rule of
``raftkv.lab.invariants.rules`` its name is enough. The core's commands are those of ``raftkv.lab.rafttest.script``, and
``settle`` (all faults end). ``expect n2 ...`` demands that these words were told since the last ``expect``,
or are part of n2's status. Whatever breaks in a case is told under the case's name::

    # one_vote_a_term
    cluster 3
    stand n1
    stand n3
    deliver n1->n2
    deliver n3->n2
    expect n2 does not vote for n3 in term 2

``python -m raftkv.classroom.rehearse N`` plays the cases of exercise N with raftkv's own code and prints all
that is told, which is what an ``expect`` can ask for.
"""
