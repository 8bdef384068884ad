"""``raftkv learn site``: writes the course as a static web site, and serves it for a preview."""

import argparse
from contextlib import suppress
from pathlib import Path

from raftkv.classroom.exercise import lessons
from raftkv.classroom.site.builder import site_server, write_site
from raftkv.cli.exits import Exit
from raftkv.errors import ConfigError
from raftkv.lab.cluster.errors import command_hint


def run(arguments: argparse.Namespace) -> int:
    """Write the site, and serve it until Ctrl-C if asked to."""
    directory, numbers = Path(arguments.directory), sorted(set(arguments.exercise) or lessons())
    if unknown := [number for number in numbers if number not in lessons()]:
        raise ConfigError(f"there is no exercise {unknown[0]}: see {command_hint('learn list')}")
    size = write_site(directory, [lessons()[number] for number in numbers], solutions=arguments.solutions)
    exercises = f"{len(numbers)} exercise{'s' * (len(numbers) > 1)}"
    solutions = "with" if arguments.solutions else "without"
    print(f"wrote {directory / 'index.html'}: {exercises} {solutions} solutions, {size / 1e6:.1f} MB")
    if not arguments.serve:
        print("Copy the directory to any web server, or add --serve to try it here.")
        return Exit.OK
    with site_server(directory, arguments.port) as server, suppress(KeyboardInterrupt):
        print(f"serving http://127.0.0.1:{server.server_port}/; Ctrl-C to stop", flush=True)
        server.serve_forever()
    return Exit.OK
