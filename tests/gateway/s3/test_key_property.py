"""No limited or temporary key can do what its parent cannot, nor what its own limits forbid.

A seed draws bucket policies, and lines of three keys: plain, limited and temporary. All three send
the same requests. A small model says exactly which of the parent's successes the child shares.
"""

from collections import Counter
from dataclasses import replace
from fnmatch import fnmatchcase
from functools import partial
from random import Random

import pytest

from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.auth.key_ring import KeyRing
from dfs.gateway.s3.auth.policy.parser import parse
from tests.gateway.s3.inside import USERS, Inside, play_inside
from tests.gateway.s3.simulated import VERSIONED
from tests.support.s3_keys import DENIED, OK, field, new_key, outcome, policy_of, statement

BUCKETS, FOLDERS = ("bucket", "other"), ("a", "b")
PLACES = [f"{bucket}/{folder}" for bucket in BUCKETS for folder in FOLDERS]
RESOURCES = ["*", *BUCKETS, *(f"{one}/*" for one in (*BUCKETS, *PLACES))]
ACTIONS = ["*", "Get*", "List*", "Put*", "Delete*", "*Object", "*Version*", "ListBucket"]
LINES, REQUESTS = 12, 14


def draw_statements(random: Random) -> list[dict]:
    def draw(effect: str, count: int) -> dict:
        while True:  # an action that fits none of the resources is refused
            actions = [f"s3:{one}" for one in random.sample(ACTIONS, count)]
            drawn = statement(actions, *random.sample(RESOURCES, count), effect=effect)
            if not parse({"Statement": drawn}, None).faults:
                return drawn

    return [draw("Allow", 4), draw("Allow", 3), draw("Deny", 1)]


def model_allows(action, resource, *, statements=(), buckets=(), read_only=False) -> bool:
    def effects(name: str) -> set[str]:
        return {
            one["Effect"]
            for one in statements
            if any(fnmatchcase(f"s3:{name}", pattern) for pattern in one["Action"])
            and any(fnmatchcase(f"arn:aws:s3:::{resource}", arn) for arn in one["Resource"])
        }

    if buckets and resource.partition("/")[0] not in buckets:
        return False
    if read_only and not action.startswith(("Get", "List")):
        return False
    is_denied = "Deny" in effects(action.removesuffix("Version"))
    return not statements or (effects(action) == {"Allow"} and not is_denied)


def draw_request(random: Random, versions: dict, uploads: dict) -> tuple[tuple, list]:
    """Return a request that can be repeated, and the permissions that it needs."""
    source, place = random.choice(PLACES), random.choice(PLACES)
    bucket, _, folder = place.partition("/")
    version, suffix = random.choice([("", ""), (f"?versionId={versions[source]}", "Version")])
    reads, writes = (f"GetObject{suffix}", f"{source}/k"), ("PutObject", f"{place}/new")
    copied = {"x-amz-copy-source": f"{source}/k{version}"}
    part = f"/{place}/new?partNumber=1&uploadId={uploads[place]}"
    removal = f"<Delete><Object><Key>{folder}/new</Key></Object></Delete>".encode()
    tagged = {"x-amz-tagging": "a=b"}
    return random.choice(
        [
            (("GET", f"/{source}/k{version}"), [reads]),
            (("PUT", f"/{place}/new", b"", copied), [reads, writes]),
            (("PUT", part, b"", copied), [reads, writes]),
            (("PUT", f"/{place}/new", b"", tagged), [writes, ("PutObjectTagging", writes[1])]),
            (("DELETE", f"/{place}/new{version}"), [(f"DeleteObject{suffix}", writes[1])]),
            (("POST", f"/{bucket}?delete", removal), [("DeleteObject", writes[1])]),
            (("GET", f"/{bucket}?list-type=2&prefix={folder}"), [("ListBucket", bucket)]),
            (("GET", f"/{bucket}?versions&max-keys=3"), [("ListBucketVersions", bucket)]),
            (("GET", f"/{bucket}?uploads"), [("ListBucketMultipartUploads", bucket)]),
        ]
    )


async def fill(s: Inside) -> tuple[dict, dict]:
    """Return an old version and an open upload for each place."""
    versions, uploads = {}, {}
    for bucket in BUCKETS:
        await s.do("PUT", f"/{bucket}")
        await s.do("PUT", f"/{bucket}?versioning", VERSIONED)
    for place in PLACES:
        versions[place] = (await s.do("PUT", f"/{place}/k", b"old")).headers["x-amz-version-id"]
        await s.do("PUT", f"/{place}/k", b"new")
        uploads[place] = field(await s.do("POST", f"/{place}/new?uploads"), "UploadId")
    return versions, uploads


async def compare_lines(seed: int, s: Inside) -> None:
    random, seen = Random(seed), Counter()
    versions, uploads = await fill(s)
    for _ in range(LINES):
        bucket = random.choice(BUCKETS)
        allowed, _, denied = draw_statements(random)
        allowed["Resource"] = "*"
        denied["Resource"] = f"arn:aws:s3:::{bucket}/{random.choice(FOLDERS)}/*"
        if denied["Action"] == ["s3:ListBucket"]:
            denied["Resource"] = f"arn:aws:s3:::{bucket}"
        await s.set_policy(allowed, denied, bucket=f"/{bucket}")

        uid = USERS[random.choice(["root", "alice", "bob"])]
        flags = {"buckets": random.choice([(), (), (bucket,)]), "read_only": random.random() < 0.2}
        own, of_session = random.choice([[], draw_statements(random)]), draw_statements(random)
        plain = await new_key(s.gateway, uid)
        limited = await new_key(s.gateway, uid, policy=policy_of(*own) if own else "", **flags)
        temporary = await limited.assume(Policy=policy_of(*of_session))
        line = (limited, {"statements": own, **flags}), (temporary, {"statements": of_session})
        listed = [set(await key.buckets()) for key in (plain, limited, temporary)]
        assert listed[0] >= listed[1] >= listed[2], "wrong rights"
        for _ in range(REQUESTS):
            request, needs = draw_request(random, versions, uploads)
            first = await plain.ask(*request)
            expected = outcome(first)
            for key, limits in line:
                if not all(model_allows(*need, **limits) for need in needs):
                    expected = DENIED
                response = await key.ask(*request)
                assert outcome(response) == expected, ("wrong rights", uid, request, line)
                if expected == OK and request[0] == "GET":
                    assert response.body == first.body
                seen[expected] += 1
    assert seen.keys() == {OK, DENIED}


@pytest.mark.seeds(0)
def test_no_key_can_do_more_than_its_parent(tmp_path, seed):
    play_inside(tmp_path, partial(compare_lines, seed))


def forget_the_parent(monkeypatch) -> None:
    admit = KeyRing.admit

    async def faulty(ring, signer):
        identity = await admit(ring, signer)
        return replace(identity, policies=identity.policies[-1:]) if signer.session else identity

    monkeypatch.setattr(KeyRing, "admit", faulty)


def exempting(is_exempt):
    check = Call._is_within_limits

    def faulty(call, action, *rest):
        return is_exempt(call, action) or check(call, action, *rest)

    return lambda monkeypatch: monkeypatch.setattr(Call, "_is_within_limits", faulty)


MUTANTS = {
    "parent": forget_the_parent,
    "root": exempting(lambda call, _: call.identity.uid == 0),
    "copies": exempting(lambda call, action: "Get" in action and call.request.method == "PUT"),
    "versions": exempting(lambda _, action: "ObjectVersion" in action),
    "listings": exempting(lambda _, action: "List" in action),
}


@pytest.mark.long
@pytest.mark.parametrize("name", MUTANTS)
def test_a_mutant_that_skips_a_limit_is_found(tmp_path, monkeypatch, name):
    async def scene(s: Inside) -> None:
        with pytest.raises(AssertionError, match="wrong rights"):
            await compare_lines(0, s)

    MUTANTS[name](monkeypatch)
    play_inside(tmp_path, scene)
