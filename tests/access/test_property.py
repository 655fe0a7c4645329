"""Nobody gets more than a small model gives, whichever way they come in."""

from random import Random

import pytest

from dfs.client import past
from dfs.gateway.common import rights, tag_readers
from dfs.gateway.s3.api import routing
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.auth.mount_access import READ, Admitted
from dfs.gateway.s3.store import object_grants
from dfs.gateway.s3.store.buckets import Buckets
from dfs.gateway.web.call import API
from dfs.gateway.web.routes import ROUTES
from fuse.handlers.past import Past
from master.history import private, trash
from master.history.private import Sight
from master.state.snapshots import view
from master.state.trash import fates, heirs, openings
from tests.access import routes
from tests.access.past_world import PastWorld
from tests.access.rig import Rig
from tests.access.world import World
from tests.gateway.web.site import on_site

ROUNDS, CHANGES = 3, 5
SEEDS_FOR_MUTANTS = 25


def differences(directory, seed):
    found = []

    async def work(site):
        world = World(site, Random(seed))
        await world.begin()
        for _ in range(ROUNDS):
            for _ in range(CHANGES):
                await world.change()
            await world.try_all()
        await world.sweep_routes()
        await world.try_other_operations()
        found.extend(world.differences)

    on_site(directory, work, chunkservers=1)
    return found


@pytest.mark.seeds(1)
def test_every_way_in_agrees_with_the_model(tmp_path, seed):
    assert differences(tmp_path, seed)[:3] == []


def differences_in_the_past(directory, seed):
    found = []

    async def work(site):
        await (rig := Rig(site)).begin()
        await (world := PastWorld(rig, Random(seed))).begin()
        for _ in range(ROUNDS):
            for _ in range(CHANGES):
                await world.change()
            await world.try_all()
        found.extend(world.differences)

    on_site(directory, work, chunkservers=1)
    return found


@pytest.mark.seeds(1)
def test_the_past_is_for_who_could_read_it_then_and_may_now(tmp_path, seed):
    assert differences_in_the_past(tmp_path, seed)[:1] == []


def test_every_route_is_known():
    tables = routes.READING, routes.WRITING, routes.ALIKE, routes.WITHOUT_FILES
    known = {route for table in tables for route in routes.listed(table)}
    others = (route for route in ROUTES if not route.path.startswith(routes.PAGES))
    present = {(route.method, route.path.removeprefix(API)) for route in others}
    assert {
        (method, "/dav/{path*}" if path == "/dav" else path) for method, path in present
    } == known
    operations = {
        name for table in (routing._BUCKET, routing._OBJECT) for name, _ in table.values()
    }
    assert operations >= routes.S3_TRIED | routes.S3_ALIKE


async def nothing(*_):
    pass


async def all_callers(_client, _file, callers):
    return callers


async def admitting_readers(_buckets, _bucket):
    return Admitted(READ, {})


async def as_then(_client, _caller, then):
    return then


MUTANTS = {
    "s3-acl": ("s3", object_grants, "acl_of", lambda found, _: found.record.acl),
    "s3-path": ("s3", Call, "must_reach_bucket", nothing),
    "mount": ("mount", Buckets, "admitted", admitting_readers),
    "browser": ("browser", rights, "may", lambda *_: True),
    "webdav": ("webdav", rights, "may", lambda *_: True),
    "search": ("search", tag_readers, "among", all_callers),
    "trash": ("trash", Sight, "includes", lambda *_: True),
    "versions": ("versions", Sight, "includes", lambda *_: True),
    "snapshots": ("snapshots", view._Snapshot, "_is_private", lambda *_: False),
    "past-mount": ("past mount", Past, "must_permit", nothing),
    "past-library": ("past library", past, "as_now", as_then),
    "past-commands": ("past commands", private.Line, "_steps_at", lambda *_: []),
    "past-purged": ("past library", fates, "note_freed", lambda *_: None),
    "past-moved": ("past library", private.Line, "_reaches", lambda *_: True),
    "past-heirs": ("past library", heirs, "_tie", lambda *_: False),
    "past-trash": ("past trash", trash, "has_been_closed", lambda *_: False),
    "past-rest": ("past rest", openings, "barriers", lambda *_: []),
    "past-s3": ("past s3", Call, "is_readable", lambda *_: True),
    "past-s3-opened": ("past s3", openings, "barriers", lambda *_: []),
}


@pytest.mark.long
@pytest.mark.parametrize("name", MUTANTS)
def test_a_mutant_of_each_way_is_found(tmp_path, monkeypatch, name):
    way, *fault = MUTANTS[name]
    monkeypatch.setattr(*fault)
    for seed in range(SEEDS_FOR_MUTANTS):
        (directory := tmp_path / str(seed)).mkdir()
        find = differences_in_the_past if way.startswith("past") else differences
        if any(one[0] == way for one in find(directory, seed)):
            return
    pytest.fail(f"no seed shows the fault in {way}")
