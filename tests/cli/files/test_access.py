"""The user acted for; the umask is left as it is."""

import os

from dfs.library.access import acting_user, current_umask


def test_the_acting_user_is_the_process() -> None:
    assert (acting_user().uid, acting_user().gid) == (os.getuid(), os.getgid())


def test_the_umask_is_read_and_left_as_it_is() -> None:
    before = os.umask(0o027)
    try:
        assert current_umask() == 0o027
        assert current_umask() == 0o027
    finally:
        os.umask(before)
