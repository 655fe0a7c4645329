"""What is closed or protected at the source is so at the mirror, too."""

from contextlib import asynccontextmanager
from dataclasses import replace
from itertools import product

import pytest

from dfs.client import snapshots
from dfs.errors import Failure
from dfs.gateway.s3.gateway import Gateway
from dfs.library.backend import OpenFlags
from dfs.messages.mirror import Demote, Promote
from master.state.trash import fates
from master.tables import SETTINGS
from tests.access.documents import Document, misjudged
from tests.access.refusals import ENCRYPTING, library, refuse
from tests.access.rig import VERSIONED, Rig
from tests.gateway.web.site import ANN, BOB, Site
from tests.mirror.sites import play

SWITCH_OVER = "read-only|promoted|session|the other site (does not answer|is a mirror)"


@asynccontextmanager
async def rig_at(site):
    async with site.client() as client:
        yield Rig(Site(None, [], client))


def seen_from(rig, documents):
    for one in documents.values():
        one.rig = rig
    return documents


async def switch_over(sites):
    await sites.a.ask(Demote())
    await sites.until(lambda: sites.b.site.landed.is_last)
    await sites.b.ask(Promote())


@pytest.mark.parametrize("step_by_step", [False, True])
def test_closing_a_file_closes_its_past_at_the_mirror(tmp_path, expected_logs, step_by_step):
    expected_logs(SWITCH_OVER)
    cases = list(product(("nothing", "sed", "git"), ("nothing", "move"), ("chmod", "hide")))
    cases += [("nothing", "chmod", "remove"), ("nothing", "close_folder", "remove")]
    cases += [("nothing", "nothing", "nothing"), ("rename", "move", "nothing")]

    async def scene(sites):
        await sites.b.follow()
        async with rig_at(sites.a) as rig:
            documents = {
                case: await Document(rig, f"/t{at}").begin() for at, case in enumerate(cases)
            }
            await sites.until_current()
            await snapshots.create(rig.client, b"then")
            for step in range(3):
                for case, one in documents.items():
                    await one.do(case[step])
                if step_by_step:
                    await rig.client.commit()
                    await sites.until_current()
            assert await misjudged(documents) == []
        await sites.must_be_equal()
        async with rig_at(sites.b) as rig:
            assert await misjudged(seen_from(rig, documents)) == []
        await switch_over(sites)
        async with rig_at(sites.b) as rig:
            assert await misjudged(seen_from(rig, documents)) == []
            for one in (await snapshots.listed(rig.client)).snapshots:
                await snapshots.remove(rig.client, one)
        rows = SETTINGS, fates.FATES, fates.WAITING + b"\xff"
        await sites.until(lambda: not any(sites.b.tables.scan(*rows)), 600)

    play(tmp_path, scene)


def test_the_past_of_a_former_source_is_closed_from_the_other_site(tmp_path, expected_logs):
    expected_logs(SWITCH_OVER)

    async def scene(sites):
        await sites.b.follow()
        await sites.until_current()
        cases = ("sed", "hide"), ("move", "hide")
        async with rig_at(sites.a) as rig:
            documents = {case: await Document(rig, f"/{case[0]}").begin() for case in cases}
            await snapshots.create(rig.client, b"then")
            for case, one in documents.items():
                await one.do(case[0])
                assert await one.is_in_snapshot_for(BOB)
        await switch_over(sites)
        async with rig_at(sites.b) as rig:
            for one in seen_from(rig, documents).values():
                await one.hide()
        await sites.must_be_equal()
        async with rig_at(sites.a) as rig:
            assert await misjudged(seen_from(rig, documents)) == []

    play(tmp_path, scene)


def test_buckets_arrive_whole_and_stay_protected(tmp_path, expected_logs):
    expected_logs(SWITCH_OVER)

    async def scene(sites):
        await sites.b.follow()
        async with rig_at(sites.a) as rig:
            await rig.begin()
            await rig.do("PUT", "/box?versioning", VERSIONED)
            await rig.do("PUT", "/box?encryption", ENCRYPTING)
            versions, ann = {}, rig.ann
            for data in b"", b"small", b"large" * 20_000:
                versions[(await rig.do("PUT", "/box/d/k", data)).headers["x-amz-version-id"]] = data
            await rig.site.put(ANN, "/outside", b"plain")

        async def must_be_whole(rig):
            rig.ann = replace(ann, gateway=Gateway(rig.client.env, rig.client))
            for id_, data in versions.items():
                assert (await rig.do("GET", f"/box/d/k?versionId={id_}")).body == data
            with pytest.raises(Failure, match="encrypted by S3"):
                await library(rig).open(b"/s3/box/d/k", OpenFlags(reads=True))

        await sites.must_be_equal()
        async with rig_at(sites.b) as rig:
            await must_be_whole(rig)
        await switch_over(sites)
        async with rig_at(sites.b) as rig:
            fs = library(rig)
            await refuse(
                lambda: fs.open(b"/s3/box/d/k", OpenFlags(writes=True)),
                lambda: fs.rename(b"/s3/box/d/k", b"/s3/box/d/new", replace=False),
                lambda: fs.rename(b"/s3/box/d", b"/s3/box/e", replace=False),
                lambda: fs.rename(b"/outside", b"/s3/box/d/new", replace=False),
            )
            await must_be_whole(rig)

    play(tmp_path, scene)
