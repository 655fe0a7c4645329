"""The kernel caches no names of a directory for as long as others have been changing it."""

import pytest

from dfs.messages.common import ROOT
from dfs.messages.operations import MakeDirectory
from fuse.coherence.contested import CONTESTED_MIN_S, CONTESTED_S, Contested
from fuse.coherence.syscall_restarts import HELD_S
from tests.support.kernel_cache import DIRECTORY, NAME, play, told_of_a_file

THREAD = 1 << 30  # no process has this number


@pytest.mark.parametrize(
    ("changes", "lasts_s"),
    [([0], CONTESTED_MIN_S), ([0, 1, 2], 2), ([0, 4, 8], CONTESTED_S), ([0, 6], CONTESTED_MIN_S)],
)
def test_a_directory_stays_contested_for_as_long_as_it_was_changed(changes, lasts_s):
    contested = Contested()
    for at in changes:
        contested.note_change(DIRECTORY, at)
    assert contested.goes_on(DIRECTORY, at + 0.9 * lasts_s)
    assert not contested.goes_on(DIRECTORY, at + 1.1 * lasts_s)


def test_old_changes_are_forgotten():
    contested = Contested()
    for directory in range(100):
        contested.note_change(directory, directory)
    assert len(contested.changes) == CONTESTED_S


@pytest.mark.parametrize("succeeds", [True, False])
def test_no_name_is_cached_before_a_restarted_call_is_over(succeeds):
    """Its second attempt could not yield to a recall of that name."""

    async def scene(env):
        cache, attributes = await told_of_a_file(env)
        cache._contested.note_change(DIRECTORY, env.clock.monotonic())
        cache.restarts.request = lambda: [THREAD]
        cache.attempt(MakeDirectory(DIRECTORY, b"new", 0o755, ROOT)).begin_again()
        await env.clock.sleep(1)
        assert not cache.entry(DIRECTORY, NAME, attributes).entry_timeout
        if succeeds:
            cache.restarts.note_done(THREAD)
        else:
            await env.clock.sleep(HELD_S)
        assert cache.entry(DIRECTORY, NAME, attributes).entry_timeout

    play(scene)
