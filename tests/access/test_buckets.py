"""Where S3's rules meet those of files: made and added buckets, their past, and quotas."""

import hashlib
import re
from itertools import pairwise

import pytest

from dfs.admin.quota_trees import quota_of, set_quota
from dfs.client import snapshots
from dfs.gateway.identity.access.questions import Action
from dfs.gateway.s3.store.access_settings import STRICT
from dfs.gateway.s3.store.upkeep import Upkeep
from dfs.gateway.web.access import Access
from dfs.gateway.web.admin.frame import Root
from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.messages.common import ROOT
from dfs.messages.operations import ChargeDirectory
from tests.access.rig import READING, VERSIONED, WRITING, simulated
from tests.gateway.web.site import ANN, BOB
from tests.support.s3_keys import DENIED, OK, field, new_key

PIECE = 256 << 10


async def make_older(rig, name):
    """Releases before 0.20.0 have stored no such setting."""
    await rig.buckets.change(name, lambda one: one.settings.pop(STRICT))


async def notes(rig):
    await Upkeep(rig.client.env, rig.client).publish_notes()
    return dict((await rig.client.cluster_call(GetClusterStatus(), ClusterStatus)).gateway_notes)


@simulated
async def test_a_bucket_in_a_private_home_is_private(rig):
    await rig.add("/ann/added")
    await make_older(rig, "added")
    await rig.do("PUT", "/added/k")
    assert await rig.bob.tries("GET", "/added/k") == await rig.bob.tries("GET", "/added") == DENIED
    assert await notes(rig) == {}


@simulated
async def test_reading_alone_opens_no_listing(rig):
    await rig.do("PUT", "/box/k")
    await rig.allow(["s3:GetObject"])
    await make_older(rig, "box")
    await rig.chmod("/s3/box", 0o755)  # as those releases have left it
    await rig.buckets.repair()
    assert not await rig.reaches(BOB, "/s3/box/k")


@simulated
async def test_who_cannot_purge_versions_cannot_write_on_a_mount(rig):
    await rig.allow(WRITING)
    assert (await rig.find("/s3/box")).mode & 0o7 == 0o7
    await rig.do("PUT", "/box?versioning", VERSIONED)
    assert (await rig.find("/s3/box")).mode & 0o7 == 0o5


@simulated
async def test_a_grant_opens_nothing_that_was_deleted_before(rig):
    bob = await rig.site.user(BOB)
    cursor = (await bob.good("GET", "sync/delta"))["next_cursor"]
    await rig.do("PUT", "/box/secret", b"x")
    await rig.age()
    await snapshots.create(rig.client, b"then")
    await rig.do("DELETE", "/box/secret")
    await rig.allow(READING)
    assert [await rig.in_trash(one.uid, "/s3/box/secret") for one in (ANN, BOB)] == [1, 0]
    old = "/.snapshots/then/s3/box/secret"
    assert [await rig.reaches(one, old) for one in (ANN, BOB)] == [True, False]
    assert (await bob.ask("GET", f"sync/delta?cursor={cursor}")).status == 410
    ann = await rig.site.user(ANN)
    assert b"secret" in (await ann.ask("GET", f"sync/delta?cursor={cursor}")).data
    activity = f"files/{(await rig.find('/s3')).inode}/activity"
    told = [str(await one.good("GET", activity)) for one in (ann, bob)]
    assert ["secret" in one for one in told] == [True, False]

    await rig.do("PUT", "/box/later", b"x")
    cursor = (await bob.good("GET", "sync/delta"))["next_cursor"]
    await rig.do("DELETE", "/box/later")
    assert b"later" in (await bob.ask("GET", f"sync/delta?cursor={cursor}")).data


@simulated
async def test_a_folder_takes_no_trash_along_when_a_writer_moves_it_out(rig):
    for name in ("secret", "stays"):
        await rig.do("PUT", f"/box/in/{name}", b"x")
    await rig.age()
    await rig.do("DELETE", "/box/in/secret")
    await rig.allow(WRITING, BOB.uid)
    await rig.move("/s3/box/in", "/bob/taken")
    assert [await rig.in_trash(uid, "/bob/taken/secret") for uid in (0, BOB.uid)] == [1, 0]


@simulated
async def test_an_acl_and_an_owner_stay_in_their_bucket(rig):
    await rig.do("PUT", "/private")
    await rig.allow(["s3:PutObject"], BOB.uid)
    assert await rig.bob.tries("PUT", "/box/k", b"x", {"x-amz-acl": "public-read"}) == OK
    await rig.move("/s3/box/k", "/s3/private/k")
    for key in (rig.stranger, rig.bob):
        assert await key.tries("GET", "/private/k") == DENIED
    await rig.do("PUT", "/private/k?acl", b"", {"x-amz-acl": "private"})
    assert await rig.bob.tries("GET", "/private/k") == DENIED
    await rig.do("PUT", "/private/k?acl", b"", {"x-amz-acl": "public-read"})
    assert await rig.stranger.tries("GET", "/private/k") == OK


@simulated
async def test_an_added_bucket_shows_no_names_or_hashes_of_closed_files(rig):
    await rig.add("/open")
    await rig.do("PUT", "/added?versioning", VERSIONED)
    await rig.site.folder(ANN, "/open/closed", 0o700)
    for key in ("closed/plan", "closed/plan", "guessed"):
        await rig.do("PUT", f"/added/{key}", b"yes")
    await rig.chmod("/open/guessed", 0o600)
    await rig.chmod("/open", 0o777)
    md5 = hashlib.md5(b"yes", usedforsecurity=False).hexdigest()
    listing = (await rig.bob.ask("GET", "/added?versions")).body
    assert (b"guessed" in listing, b"plan" in listing, md5.encode() in listing) == (
        True,
        False,
        False,
    )
    for method in ("PUT", "DELETE"):
        guess = await rig.bob.tries(method, "/added/guessed", b"", {"if-match": md5})
        assert guess == "PreconditionFailed"
    await rig.move("/open/closed", "/ann/closed")
    assert b"plan" not in (await rig.bob.ask("GET", "/added?versions")).body
    assert b"plan" in (await rig.do("GET", "/added?versions")).body


@simulated
async def test_lifecycle_rules_remove_only_what_their_author_may(rig):
    await rig.add("/open")
    await rig.site.folder(BOB, "/open/bobs")
    await rig.site.put(BOB, "/open/bobs/k")
    await rig.do("PUT", "/added/k")
    rule = "<Rule><Status>Enabled</Status><Filter/><Expiration><Days>1</Days></Expiration></Rule>"
    rules = f"<LifecycleConfiguration>{rule}</LifecycleConfiguration>"
    await rig.do("PUT", "/added?lifecycle", rules.encode())
    await rig.age()
    await rig.expire(day_s=1)
    assert [await rig.reaches(BOB, f"/open/{key}") for key in ("k", "bobs/k")] == [False, True]


@pytest.mark.parametrize("limited", ["/ann", "/ann/added", "/ann/added/in"])
@simulated
async def test_old_versions_count_for_the_quota_of_their_keys(rig, limited):
    await rig.add("/ann/added")
    await rig.site.folder(ANN, "/ann/added/in")
    root = Root(rig.client)
    await set_quota(root, limited.encode(), 5 * PIECE, None)
    await rig.do("PUT", "/added?versioning", VERSIONED)
    outcomes = [await rig.ann.tries("PUT", "/added/in/k", bytes(PIECE)) for _ in range(7)]
    assert (outcomes[:4], outcomes[-1]) == ([OK] * 4, "QuotaExceeded")

    async def used():
        await rig.client.commit()
        return (await quota_of(root, (await rig.find(limited)).inode)).bytes_used // PIECE

    ids = re.findall("<VersionId>(.*?)<", (await rig.do("GET", "/added?versions")).body.decode())
    assert await used() == len(ids)
    await rig.client.perform(ChargeDirectory((await rig.find(limited)).inode, 9 * PIECE))
    await rig.expire()
    assert await used() == len(ids)

    await set_quota(root, limited.encode(), 2 * PIECE + 4096, None)
    for newest, before in pairwise(ids):
        await rig.do("DELETE", f"/added/in/k?versionId={newest}")
        assert (await rig.do("HEAD", "/added/in/k")).headers["x-amz-version-id"] == before
    assert await used() == 1


@simulated
async def test_status_names_a_stored_policy_that_is_not_understood(rig):
    slip = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resources": "x"}
    await rig.buckets.change("box", lambda one: setattr(one, "policy", {"Statement": [slip]}))
    assert "box" in (await notes(rig))["BUCKET_POLICY_UNCLEAR"]
    await rig.do("DELETE", "/box?policy")
    status = await rig.client.cluster_call(GetClusterStatus(), ClusterStatus)
    assert status.gateway_notes == ()


@simulated
async def test_a_revoked_temporary_key_ends_alone(rig):
    parent = await new_key(rig.s3, ROOT.uid)
    first, second = await parent.assume(), await parent.assume()
    await rig.s3.parts.key_ring.revoke(first.access_key)
    assert field(await first.ask("GET", "/"), "Code") == "InvalidAccessKeyId"
    assert await second.tries("GET", "/") == await parent.tries("GET", "/") == OK


@simulated
async def test_a_question_about_a_deleted_file_is_answered_by_the_trash(rig):
    await rig.do("PUT", "/box/k", b"x")
    await rig.age()
    await rig.do("DELETE", "/box/k")
    await rig.allow(READING)
    access = Access(rig.site.gateways[0].parts)
    for who, is_allowed in ("ann", True), ("bob", False), ("anonymous", False):
        (verdict,) = await access.verdicts(who, Action.READ, b"/s3/box/k")
        assert verdict[:2] == ("trash", is_allowed)
