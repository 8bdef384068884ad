"""``raftkv learn site``: writes the course as a static web site, and serves it for a preview."""

import argparse
import shutil
from contextlib import suppress
from pathlib import Path

from raftkv.classroom.exercise import lessons
from raftkv.classroom.site.builder import site_server, write_site
from raftkv.classroom.site.chapter import CHAPTERS_DIRECTORY
from raftkv.cli.exits import Exit
from raftkv.errors import ConfigError
from raftkv.lab.cluster.errors import command_hint
from raftkv.text.values import counted


def run(arguments: argparse.Namespace) -> int:
    """Write the site, and serve it until Ctrl-C if asked to."""
    directory = Path(arguments.directory)
    numbers = sorted(set(arguments.exercise) or lessons())
    if unknown := [number for number in numbers if number not in lessons()]:
        raise ConfigError(f"there is no exercise {unknown[0]}: see {command_hint('learn list')}")
    chapters = _own_chapters(Path(arguments.chapters)) if arguments.chapters else CHAPTERS_DIRECTORY
    offered = [lessons()[number] for number in numbers]
    size = write_site(
        directory, offered, solutions=arguments.solutions, chapters=chapters, wheel=arguments.wheel
    )
    exercises = counted(len(numbers), "exercise")
    solutions = "with" if arguments.solutions else "without"
    print(f"wrote {directory / 'index.html'}: {exercises} {solutions} solutions, {size / 1e6:.1f} MB")
    if arguments.wheel:
        print("The site offers raftkv for installation. That package has all solutions.")
    if not arguments.serve:
        print("Copy the directory to any web server, or add --serve to try it here.")
        return Exit.OK
    with site_server(directory, arguments.port) as server, suppress(KeyboardInterrupt):
        print(f"serving http://127.0.0.1:{server.server_port}/; Ctrl-C to stop", flush=True)
        server.serve_forever()
    return Exit.OK


def _own_chapters(directory: Path) -> Path:
    """Return a teacher's directory of chapters. If it is new, fill it with raftkv's."""
    if not directory.exists():
        try:
            directory.mkdir(parents=True)
            for file in CHAPTERS_DIRECTORY.glob("*.md"):
                shutil.copyfile(file, directory / file.name)
        except OSError as error:
            raise ConfigError(f"cannot copy the chapters to {directory}: {error.strerror}") from error
        print(f"copied the chapters to {directory}; edit them there, and run this command again")
    return directory
