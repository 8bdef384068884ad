"""The course as a static web site, which runs raftkv's own checks and core in the browser under Pyodide.

==============  ============================================================================
``builder``     writes the site, and serves it locally
``packages``    fetches Pyodide and CodeMirror with npm, as ``packages.txt`` pins them
``runtime``     selects the Python that the page downloads
``bytecode``    has Pyodide compile it beforehand, by running ``compiler``
``chapters/``   the chapters, one Markdown file each
``chapter``     reads those files
``recording``   runs their scripts while the site is built, so that the page needs no Python
``calls``       the functions that the page calls; they run in a Web Worker
``limits``      what the browser's Python cannot run, and so gets no verdict
``playground``  a test cluster that runs a script one move at a time
``cores``       the cores that it can run, and the flawed ones that lack one rule
``scene``       a playground with a client, and the larger moves of a chapter
``moment``      the state of a scene between two frames, and its description in plain words
``client``      the answers that the client has been given, and whether they were true
``selftest``    verifies the answers of a self-test, and plays each one out
``challenge``   the moves that a reader may make, and their attempt
``repetition``  the same moves on the correct core, and where its rule acts
``front``       the front page's cluster, in which a click crashes a server
``goals``       the checks that judge a challenge
``advice``      why an attempt has not reached its goal, or no longer can
``programs/``   the screens on which the reader schedules programs that use etcd
``page/``       the HTML, style and scripts; the cluster view comes from ``raftkv.viewer``
==============  ============================================================================

The scripts draw and take input. Every rule of Raft and every verdict comes from Python.
"""
