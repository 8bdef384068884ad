"""The course as a static web site, which runs raftkv's own checks and core in the browser under Pyodide.

==============  ============================================================================
``builder``     writes the site, and serves it locally
``packages``    fetches Pyodide and CodeMirror with npm, as ``packages.txt`` pins them
``calls``       the functions that the page calls; they run in a Web Worker
``playground``  a test cluster that runs a script one move at a time
``page/``       the HTML, style and scripts; the cluster view comes from ``raftkv.viewer``
==============  ============================================================================

The scripts draw and take input. Every rule of Raft and every verdict comes from Python.
"""
