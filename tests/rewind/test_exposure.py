"""Old contents never become readable by somebody whom their old permissions kept out (R9)."""

import stat
from itertools import chain, combinations, product
from random import Random

import pytest

from dfs.errors import Code, Failure, ignoring
from dfs.files.rewind import checks
from dfs.files.rewind.applying import Applying
from dfs.files.rewind.exposure import Exposure
from dfs.files.rewind.nodes import Reason
from dfs.files.rewind.readers import Gate, Readers
from dfs.files.user_files import Files
from dfs.messages import operations as ops
from dfs.messages.common import ROOT, Credentials
from dfs.rules.namespace import acls
from dfs.rules.namespace.permissions import EXECUTE, READ, may
from tests.rewind.desk import ANN, BOB, TEAM, Desk, changes, skips
from tests.support.audit_trail import turn_on
from tests.support.sim_snapshots import take
from tests.volumes.rig import Rig, case, play

OUTSIDER = Credentials(3001, 3001)


async def readable(client, directory, user=OUTSIDER):
    """Return all contents that the user reaches, also under hidden names."""
    found, files = set(), Files(client.env, client, ROOT)
    if may(await client.attributes(directory), user, EXECUTE):
        for entry in (await client.entries_after(directory, b"", 1000, b""))[0]:
            one = entry.attributes
            if stat.S_ISDIR(one.mode):
                found |= await readable(client, one.inode, user)
            elif stat.S_ISREG(one.mode) and may(one, user, READ):
                with ignoring(Code.ERRNO):
                    found.add(bytes(await files.read_all(one.inode)))
    return found - {b""}


async def watched_rewind(rig, desk, *arguments, **options):
    """Return the summary, and all that the outsider could read after any of the rewind's steps."""
    seen, perform = set(), rig.client.perform

    async def looking(*operation, **how):
        seen.update(await readable(rig.client, rig.ours))
        return await perform(*operation, **how)

    rig.client.perform = looking
    try:
        summary = await desk.rewind(*arguments, **options)
    finally:
        del rig.client.perform
    return summary, seen | await readable(rig.client, rig.ours)


@case((Exposure._is_exposed, "are_more(after, than=then) and", "False and"))
async def test_contents_stay_if_their_permissions_cannot_follow(rig: Rig):
    ann, bob = Desk(rig.client, ANN), Desk(rig.client, BOB)
    await ann.mkdir("hr", mode=0o770)
    await ann.write("report", b"salaries", 0o660)
    await ann.write("hr/pay", b"salaries")
    await take(rig.client, b"good")
    await ann.write("report", b"a summary")
    await ann.change("report", mode=0o664)
    await ann.remove("hr/pay")
    await ann.change("hr", mode=0o775)
    done, seen = await watched_rewind(rig, bob, "good")
    assert seen == {b"a summary"}
    assert skips(done) == {"hr": Reason.NOT_OWNER} | dict.fromkeys(
        ("report", "hr/pay"), Reason.WOULD_OPEN
    )
    assert skips(await ann.preview("good", "hr")) == {}
    done, seen = await watched_rewind(rig, ann, "good")
    assert (skips(done), seen, (await ann.contents())["hr/pay"]) == (
        {},
        {b"a summary"},
        b"salaries",
    )


@case()
async def test_a_folder_above_that_was_opened_counts_too(rig: Rig):
    ann = Desk(rig.client, ANN)
    await ann.mkdir("home", mode=0o700)
    await ann.mkdir("home/d")
    await ann.write("home/d/diary", b"secret")
    await take(rig.client, b"good")
    await ann.remove("home/d/diary")
    await ann.change("home", mode=0o755)
    assert skips(await ann.rewind("good", "home/d")) == {"diary": Reason.WOULD_OPEN}
    await ann.change("home", mode=0o700)
    assert changes(await ann.rewind("good", "home/d")) == {"diary": "restore"}


@case(
    (Applying._narrow, "if node.frozen is None or", "if True or"),
    (Applying._restore_contents, "if node.permissions:", "if False:"),
    (Exposure.leave_exposed, "node.copy_instead()", "pass"),
    (Exposure.order, "self._unsafe_to_move(nodes)", "()"),
)
async def test_no_step_of_a_rewind_shows_private_contents(rig: Rig):
    root = Desk(rig.client)
    await root.mkdir("own", "removed", "safe", mode=0o700)
    for path in ("own/a", "removed/b"):
        await root.write(path, b"private")
    for path in ("saved", "linked", "trashed"):
        await root.write(path, b"private", 0o600)
    await root.link("linked", "link")
    await root.write("moved", b"public")
    await take(rig.client, b"good")
    good = await root.state()
    await root.remove("own/a", "removed/b")
    for path in ("saved", "linked"):
        await root.write(path, b"public!")
    for path in ("own", "removed", "saved", "linked", "trashed"):
        await root.change(path, mode=0o755)
    await root.remove("removed", "trashed")
    await root.move("moved", "safe/moved")
    await root.write("safe/moved", b"private")
    done, seen = await watched_rewind(rig, root, "good")
    assert not [data for data in seen if data.startswith(b"private")]
    assert (skips(done), await root.state()) == ({}, good)


@case((Applying._is_guarded, "if folder in self._unguarded:", "if False:"))
async def test_nothing_returns_to_a_folder_that_could_not_be_closed(rig: Rig):
    ann = Desk(rig.client, ANN)
    await ann.mkdir("own", mode=0o700)
    await ann.write("own/a", b"private")
    await take(rig.client, b"good")
    await ann.remove("own/a")
    await ann.change("own", mode=0o755)
    perform = rig.client.perform

    async def refusing_chmod(operation, **how):
        if isinstance(operation, ops.SetAttributes):
            operation = ops.SetAttributes(operation.inode, OUTSIDER, mode=0)
        return await perform(operation, **how)

    rig.client.perform = refusing_chmod
    assert skips(await ann.rewind("good")) == {"own": Reason.FORBIDDEN, "own/a": Reason.UNGUARDED}


@case((Exposure.leave_exposed, "self._exposed_by_links(nodes, changing)", "()"))
async def test_a_hard_link_in_an_opened_folder_keeps_the_contents_back(rig: Rig):
    ann, bob = Desk(rig.client, ANN), Desk(rig.client, BOB)
    await ann.mkdir("a", "b", mode=0o770)
    await ann.write("a/file", b"private")
    await ann.link("a/file", "b/link")
    await take(rig.client, b"good")
    await ann.write("a/file", b"public!")
    await ann.change("b", mode=0o775)
    done, seen = await watched_rewind(rig, bob, "good")
    assert (seen, skips(done).get("a/file")) == ({b"public!"}, Reason.WOULD_OPEN)


@case()
async def test_by_returns_no_file_of_the_trash_to_a_folder_that_was_opened(rig: Rig):
    ann = Desk(rig.client, ANN)
    await turn_on(rig.client)
    await Desk(rig.client, BOB).mkdir("own", mode=0o770)
    await take(rig.client, b"good")
    await ann.of(BOB).write("own/diary", b"private")
    await rig.clock.sleep(3)
    await ann.remove("own/diary")
    await ann.of(BOB).change("own", mode=0o775)
    assert skips(await ann.rewind("good", by=ANN)) == {"own/diary": Reason.WOULD_OPEN}


@case()
async def test_by_opens_no_folder_that_a_colleague_has_filled_while_it_was_closed(rig: Rig):
    ann, bob = Desk(rig.client, ANN), Desk(rig.client, BOB)
    await turn_on(rig.client)
    await ann.mkdir("before", "after")
    await take(rig.client, b"good")
    await bob.write("before/file", b"public")
    await rig.client.commit()
    await rig.clock.sleep(3)
    for folder in ("before", "after"):
        await ann.change(folder, mode=0o770)
    await bob.write("after/file", b"private")
    done, seen = await watched_rewind(rig, ann, "good", by=ANN)
    assert (seen, skips(done)) == ({b"public"}, {"after": Reason.STAYS_CLOSED})


@case((Exposure._leave_openers, "moved[mover] = None", "pass"))
async def test_by_moves_nothing_back_that_a_colleague_has_filled_in_a_closed_folder(rig: Rig):
    ann, bob = Desk(rig.client, ANN), Desk(rig.client, BOB)
    await turn_on(rig.client)
    await ann.mkdir("closed", mode=0o770)
    await ann.mkdir("open", "folder", "harmless")
    await ann.write("removed", b"public")
    await take(rig.client, b"good")
    await rig.clock.sleep(3)
    for name, to in {"folder": "closed", "removed": "closed", "harmless": "open"}.items():
        await ann.move(name, f"{to}/{name}")
    await rig.client.commit()
    await bob.write("closed/folder/file", b"private")
    await bob.write("closed/removed", b"private")
    await bob.write("open/harmless/file", b"public")
    await rig.client.commit()
    await rig.clock.sleep(3)
    await ann.remove("closed/removed")
    done, seen = await watched_rewind(rig, ann, "good", by=ANN)
    assert (seen, changes(done)) == ({b"public"}, {"open/harmless": "rename"})
    assert skips(done) == {"closed/folder": Reason.STAYS_HERE, "removed": Reason.WOULD_OPEN}


@case((Exposure._leave_openers, "reopened |= dict.fromkeys(wider)", "pass"))
async def test_remove_only_shows_no_new_file_of_a_colleague_to_more_people(rig: Rig):
    ann, bob = Desk(rig.client, ANN), Desk(rig.client, BOB)
    await ann.mkdir("closed", "moved", "reopened")
    await ann.mkdir("safe", mode=0o770)
    await take(rig.client, b"good")
    for folder in ("closed", "reopened"):
        await ann.change(folder, mode=0o770)
    await ann.move("moved", "safe/moved")
    await bob.write("closed/file", b"private")
    await bob.write("safe/moved/file", b"private")
    await bob.write("reopened/file", b"private", 0o660)
    done, seen = await watched_rewind(rig, ann, "good", remove_only=ANN)
    assert (seen, changes(done)) == (set(), {"reopened": "permissions"})
    assert skips(done) == {"closed": Reason.STAYS_CLOSED, "safe/moved": Reason.STAYS_HERE}


@case((Exposure.order, "is_safe_first, not is_safe_first", "is_safe_first, False"))
async def test_a_file_goes_back_to_another_team_without_its_later_contents(rig: Rig):
    root = Desk(rig.client)
    await root.mkdir("theirs", "ours", mode=0o770)
    await root.change("theirs", gid=OUTSIDER.gid)
    await root.change("ours", gid=TEAM)
    await root.write("theirs/file", b"theirs")
    await take(rig.client, b"good")
    good = await root.state()
    await root.move("theirs/file", "ours/file")
    await root.write("ours/file", b"private")
    done, seen = await watched_rewind(rig, root, "good")
    assert (skips(done), seen, await root.state()) == ({}, {b"theirs"}, good)


@case((checks.restrict, "_keep_behind_its_gates(node)", "pass"))
async def test_a_folder_stays_closed_while_it_has_later_contents_that_stay(rig: Rig):
    ann, bob = Desk(rig.client, ANN), Desk(rig.client, BOB)
    await ann.mkdir("d")
    await bob.write("d/file", b"public", 0o644)
    await take(rig.client, b"good")
    await ann.change("d", mode=0o770)
    await bob.write("d/file", b"private")
    done, seen = await watched_rewind(rig, ann, "good")
    assert (seen, skips(done)) == (set(), {"d": Reason.STAYS_CLOSED, "d/file": Reason.FORBIDDEN})


async def stir(root, random, count, users=(ANN, ANN, BOB)):
    """Change contents, names and permissions. All contents differ."""
    for _ in range(count):
        found, choice = await root.walk(), random.choice
        folders = [f"{path}/" for path, one in found.items() if stat.S_ISDIR(one.mode)]
        files = [path for path, one in found.items() if stat.S_ISREG(one.mode)]
        place, path = choice(["", *folders]) + choice("abcd"), choice([*found, "a"])
        desk = root.of(choice(users))
        with ignoring(Code.ERRNO):
            match choice(
                ("write", "write", "save", "mkdir", "chmod", "chmod", "move", "remove", "link")
            ):
                case "write":
                    await desk.write(
                        choice([place, *files]), random.randbytes(9), choice((0o660, 0o664))
                    )
                case "save":
                    await desk.save(choice([place, *files]), random.randbytes(9))
                case "mkdir":
                    await desk.mkdir(place, mode=choice((0o770, 0o775)))
                case "chmod":
                    await desk.change(path, mode=choice((0o770, 0o775, 0o700)))
                case "move":
                    await desk.move(path, place)
                case "remove":
                    await desk.remove(
                        *[one for one in found if f"{one}/".startswith(f"{path}/")][::-1]
                    )
                case "link":
                    await desk.link(choice([place, *files]), place)
    await root.client.commit()


async def random_rewind(rig, seed, remove_only=None):
    random, root = Random(seed), Desk(rig.client, top="/ours/top")
    await Desk(rig.client, ANN).mkdir("top")
    await turn_on(rig.client)
    await stir(root, random, 25)
    await take(rig.client, b"good")
    good, known = await root.state(), await readable(rig.client, rig.ours)
    for _ in range(15):  # what was open at any time is nothing new
        await stir(root, random, 1)
        known |= await readable(rig.client, rig.ours)
    caller, by = (ROOT, ANN, BOB)[seed % 3], random.choice((None, None, ANN))
    whose = {"remove_only": remove_only} if remove_only else {"by": by}
    try:
        done, seen = await watched_rewind(rig, root.of(caller), "good", **whose)
    except Failure as failure:
        if not (by and "no change of theirs" in failure.message):
            raise
        return
    assert seen <= known
    assert Reason.MEANWHILE not in skips(done).values()
    if not (by or remove_only or done.skipped) and caller is ROOT:
        assert await root.state() == good
    assert changes(await root.of(caller).preview("good", **whose)) == {}


@pytest.mark.long_except("2", "2043", "7178", "1052", "215129934", "960190005")
@pytest.mark.seeds(
    0,
    1,
    2,
    30263993,
    849080457,
    353708546,
    551340220,
    754644328,
    215129934,
    960190005,
    300,
    1052,
    1060,
    1211,
    1262,
    1386,
    2043,
    2255,
    3077,
    3374,
    4046,
    4270,
    4360,
    4502,
    4539,
    4672,
    4788,
    4804,
    5031,
    6086,
    7178,
    502534592,
    weight=3,
)
def test_a_random_rewind_shows_an_outsider_nothing_new_and_names_all_that_differs(tmp_path, seed):
    play(tmp_path, lambda rig: random_rewind(rig, seed))


@pytest.mark.seeds(0, 353708546, 796611334)
def test_so_does_one_that_spares_the_new_files_of_others(tmp_path, seed):
    play(tmp_path, lambda rig: random_rewind(rig, seed, remove_only=ANN))


async def random_work_of_one(rig, seed):
    random, root = Random(seed), Desk(rig.client, top="/ours/top")
    await Desk(rig.client, ANN).mkdir("top")
    await turn_on(rig.client)
    await stir(root, random, 25)
    await take(rig.client, b"good")
    good = await root.state()
    await root.of(ANN).mkdir("new")
    for _ in range(15):
        await stir(root, random, 1, users=[ANN])
    done = await root.rewind("good", by=ANN)
    assert Reason.MEANWHILE not in skips(done).values()
    if not done.skipped:
        assert await root.state() == good
    assert changes(await root.preview("good", by=ANN)) == {}


@pytest.mark.seeds(0, 27, 163, 247, weight=2)
def test_by_the_only_person_at_work_is_exact_or_names_a_difference(tmp_path, seed):
    play(tmp_path, lambda rig: random_work_of_one(rig, seed))


def random_gate(random, kind):
    bits, uid, gid = random.randrange(0o1000), random.choice((1, 2)), random.choice((11, 12))
    if random.random() < 0.7:
        return Gate(kind | bits, uid, gid, b"")
    entries = (
        acls.AclEntry(acls.OWNER, bits >> 6, 0),
        acls.AclEntry(acls.USER, random.randrange(8), 3),
        acls.AclEntry(acls.GROUP_OWNER, random.randrange(8), 0),
        acls.AclEntry(acls.GROUP, random.randrange(8), 13),
        acls.AclEntry(acls.MASK, bits >> 3 & 7, 0),
        acls.AclEntry(acls.OTHERS, bits & 7, 0),
    )
    return Gate(kind | bits, uid, gid, acls.pack(entries))


@pytest.mark.seeds(0, 387674985)
def test_readers_are_compared_as_by_trying_every_user(seed):
    random, gids = Random(seed), (11, 12, 13)
    memberships = list(chain.from_iterable(combinations(gids, size) for size in range(4)))
    for _ in range(500):
        then, after = (
            (random_gate(random, stat.S_IFDIR), random_gate(random, stat.S_IFREG)) for _ in range(2)
        )
        users = (
            Credentials(uid, TEAM, (*groups, *(one.gid for one in then + after if one.uid == uid)))
            for uid, groups in product((1, 2, 3, 4), memberships)
        )
        is_wider = any(
            all(one.admits(user) for one in after) and not all(one.admits(user) for one in then)
            for user in users
        )
        assert Readers(known=0).are_more(after, than=then) == is_wider, (then, after)
