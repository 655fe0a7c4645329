"""The awkward tree of `tests.files.test_copies` takes the ways that need real processes."""

import os
import stat
import subprocess

import pytest

from tests.across.office import Office
from tests.files.access_methods import command, session_of
from tests.gateway.web.site import ANN, on_site
from tests.local.driver import Local
from tests.support.awkward_tree import TOP, make_awkward_tree

pytestmark = [
    pytest.mark.mount,
    pytest.mark.timeout(600),
    pytest.mark.skipif(os.getuid() != 0, reason="only root makes accounts"),
]


@pytest.fixture(scope="module")
def office(tmp_path_factory):
    local = Local(scratch := tmp_path_factory.mktemp("office"))
    try:
        yield Office(local, scratch)
    finally:
        local("down", "--force", "--purge", "--yes")


@pytest.fixture(scope="module")
def tree(tmp_path_factory):
    """The tree on a local disk."""
    directory = tmp_path_factory.mktemp("awkward")

    async def work(site):
        await make_awkward_tree(site)
        session = session_of(site, ANN)
        assert await command(session, "get", TOP, directory, recursive=True, preserve=True) == 0

    on_site(directory, work, masters=1)
    return directory / "tree"


def run(*words):
    subprocess.run(words, check=True)


def contents(top):
    return {str(at.relative_to(top)): at.read_bytes() for at in top.rglob("*") if at.is_file()}


def described(top):
    found, first_names, data = {}, {}, contents(top)
    for path in (top, *sorted(top.rglob("*"))):
        name, about = str(path.relative_to(top)), path.lstat()
        attributes = os.listxattr(path, follow_symlinks=False)
        found[name] = {
            "data": os.readlink(path) if stat.S_ISLNK(about.st_mode) else data.get(name),
            "xattrs": {one: os.getxattr(path, one, follow_symlinks=False) for one in attributes},
            "mtime": about.st_mtime_ns,
            "owner": (about.st_uid, about.st_gid),
            "mode": oct(about.st_mode),
            "links": first_names.setdefault(about.st_ino, name),
        }
    return found


def test_programs_on_a_mount_keep_everything(office, tree):
    for name in ("first", "cp", "rsync", "quota"):
        office.on_mount(name).mkdir()
    office.dfs("quota", "set", "/quota", "--bytes", "1G")
    office.dfs("volume", "create", "/volume")
    ways = {
        "first": ("cp", "-a"),
        "cp": ("cp", "-a"),
        "rsync": ("rsync", "-aHAX", "--modify-window=-1"),
        "quota": ("mv",),
        "volume": ("mv",),
    }
    source = tree
    for name, program in ways.items():
        run(*program, source, office.on_mount(name))
        source = office.on_mount(f"{name}/tree")
        assert described(source) == described(tree), name
