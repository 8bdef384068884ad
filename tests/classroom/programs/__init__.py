"""Tests of the screens with programs. ``SCREENS`` and ``CHALLENGES`` have those of the course, by address."""

import re

from raftkv.classroom.site.chapter import read_chapters
from raftkv.client import Client

SCREENS = {
    f"{chapter.name}/{screen.address}": screen
    for chapter in read_chapters()
    for screen in chapter.screens
    if screen.programs
}
CHALLENGES = {address: screen for address, screen in SCREENS.items() if screen.task}

LAST_SCREEN = read_chapters()[-1].screens[-1]

(MAKE_CLIENT,) = re.findall(r"async with (Client\(.*\)) as client:", SCREENS["etcd/1"].notes[0].text)


def client_as_shown(urls):
    """Return a client that is made by the code on the first screen."""
    return eval(MAKE_CLIENT, {"Client": Client, "urls": urls})
