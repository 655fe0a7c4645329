"""Erasure at a source and at its mirror (X9)."""

from contextlib import asynccontextmanager

import msgspec
import pytest

from dfs.client import erasure
from dfs.errors import Failure
from dfs.files.documents import Documents
from dfs.messages.erasure import Outcome, Place, PlanErasure
from dfs.messages.mirror import PauseMirror
from master.erasure import history, removal
from master.erasure.planning import Handover
from tests.conftest import EVEN_BUGS
from tests.erasure.rig import Site, marked
from tests.marks import always
from tests.mirror.rules.common import mirrored
from tests.mirror.sites import play
from tests.simulation.taps import Taps
from tests.simulation.violations import Violation

SECRET = b"s3cret"


@asynccontextmanager
async def both(sites):
    """The mirror knows one file only under its earlier path, in a snapshot that only it has."""
    await mirrored(sites)
    async with sites.a.client() as at_source, sites.b.client() as at_mirror:
        a, b = Site(sites.a.cluster, at_source, "a-"), Site(sites.b.cluster, at_mirror, "b-")
        await a.mkdir(b"/case")
        await a.write(b"/" + SECRET, marked(SECRET))
        await a.write(b"/case/" + SECRET + b"-old", SECRET)
        await sites.until_current()
        await b.snapshot(b"own")
        await a.remove(b"/case/" + SECRET + b"-old")
        await a.write(b"/case/file", SECRET)
        await a.client.commit()
        await sites.until_current()
        yield a, b
        await sites.must_be_equal()
        await a.must_be_sound()
        await b.must_be_sound()


async def the_mirror_repeats_an_erasure(sites):
    async with both(sites) as (a, b):
        with pytest.raises(Failure, match="/case still exists at this mirror"):
            await b.begin(b"/case")
        await sites.b.ask(PauseMirror(True))
        await a.clock.sleep(11)
        await a.snapshot(b"taken")
        await a.move(b"/" + SECRET, b"/case/arrived")
        await a.begin(b"/case", now=False)
        await a.clock.sleep(5)
        assert "the mirror has not fetched" in (await a.pending()).get(Place.SNAPSHOTS, "")
        await sites.b.ask(PauseMirror(False))
        await erasure.report(a.client, "case", hurries=True)
        await a.finish(but=(Place.MIRROR,))
        await sites.until_current()
        assert (a.found(SECRET), await b.paths()) == ([], await a.paths())
        assert b"/" + SECRET in await b.paths(b"own"), "the source must not erase there"
        assert (await a.outcomes())[Place.MIRROR] == Outcome.PENDING
        await b.erase(b"/case")
        assert not b.found(SECRET)
        assert await b.paths(b"own") == await b.paths(b"taken") == {b"/file"}
        assert (await a.finish()).is_complete


async def an_urgent_erasure_does_without_a_dead_link(sites):
    async with both(sites) as (a, b):
        sites.cut_link()
        await a.snapshot(b"taken")
        await a.begin(b"/case", b"/" + SECRET)
        await a.finish(but=(Place.MIRROR,))
        assert not a.found(SECRET)
        sites.mend_link()
        await sites.until_current()
        await b.erase(b"/case")
        assert not b.found(SECRET)


async def a_source_cannot_exchange_what_the_operator_has_seen(sites):
    async with both(sites) as (a, b):
        other = await a.inode(b"/" + SECRET)
        await a.begin(b"/case")
        await a.finish(but=(Place.MIRROR,))
        await a.remove(b"/" + SECRET)
        await a.client.commit()
        await sites.until_current()
        asked = PlanErasure((b"/case",), "case")
        plan = await erasure.plan(b.client, asked)
        handovers = Documents(a.client.shared.env, a.client, Handover, "erasures")
        await handovers.change("case", lambda old: msgspec.structs.replace(old, inodes=[other]))
        await sites.until_current()
        with pytest.raises(Failure, match="the source has just changed"):
            await erasure.begin(b.client, asked, plan)
        assert b"/" + SECRET in await b.paths(b"own")


SCENES = (
    the_mirror_repeats_an_erasure,
    an_urgent_erasure_does_without_a_dead_link,
    a_source_cannot_exchange_what_the_operator_has_seen,
)
MUTANTS = {
    "erase_marks_at_once": (history.mirror_needs, "in given\n", "in ()\n"),
    "pass_on_no_inodes": (removal.Removal._finish, "erasure.token, taken,", "erasure.token, [],"),
}


@pytest.mark.parametrize("scene", SCENES)
def test_a_rule_holds(scene, tmp_path, expected_logs):
    expected_logs("")
    play(tmp_path, scene)


def test_the_mutants_fit_the_source():
    for edit in MUTANTS.values():
        with Taps() as taps:
            taps.edit(*edit)


@pytest.mark.parametrize("name", always(MUTANTS))
def test_a_mutant_is_found(name, tmp_path, expected_logs):
    expected_logs(EVEN_BUGS)
    with pytest.raises(BaseException) as caught:  # noqa: PT011  it may be in a group
        play(tmp_path, the_mirror_repeats_an_erasure, plant=lambda taps: taps.edit(*MUTANTS[name]))
    assert BaseExceptionGroup("", [caught.value]).split((AssertionError, Violation))[1] is None
