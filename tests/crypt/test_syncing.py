"""Devices sync an encrypted folder on the simulated cluster. Each rule has a mutant.

`test_seeds.py` adds random work and faults.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from random import Random

import pytest

from dfs.gateway.web import call
from dfs.gateway.web.sync import following
from dfs.messages.common import ROOT
from dfs.messages.operations import RemoveXattr, Rename, SetAttributes, SetXattr
from dfs.remote.crypt import names
from dfs.remote.crypt.contents import stored_size
from dfs.remote.crypt.marks import DOES_NOT_DECRYPT, FOREIGN_NAME, MARK, MARK_VALUE, TOO_LONG
from dfs.remote.drive import api, encrypted_api, encrypted_transfers, engine, planner, scanner
from dfs.remote.drive.encrypted_api import EncryptedApi
from dfs.remote.drive.encrypted_transfers import EncryptedTransfers
from dfs.remote.drive.names import ENCRYPTED_MARK
from dfs.remote.sync_protocol.messages import DATA_MAX_BYTES, SMALL_BYTES
from tests.drive.devices import Drives, in_turn, plain, reasons, two_devices, with_drives
from tests.drive.encrypted_run import must_not_leak
from tests.gateway.web.site import ANN
from tests.marks import always
from tests.simulation.taps import Taps

LARGE = Random(1).randbytes(DATA_MAX_BYTES + 5000)


async def encrypted_devices(drives: Drives, files: dict[str, bytes]):
    await drives.encrypt()
    return await two_devices(drives, files)


async def rename(drives: Drives, path: str, folder: int, name: bytes) -> None:
    old = drives.stored_path(path.encode())
    await drives.site.mount.perform(Rename(drives.home, old, folder, name, 0, ROOT))
    await drives.site.mount.commit()


async def conflicts_merges_and_no_leak(drives: Drives) -> None:
    """E3"""
    text, contents = b"one\n-\ntwo\n", set()
    one, two = await encrypted_devices(drives, {"d/a.txt": text, "b": b"b", "empty": b""})
    for device in (one, two):
        device.link.on_request = partial(must_not_leak, key=drives.key, contents=contents)
    edits = {"d/a.txt": text.replace(b"one", b"1"), "b": b"first", "same": b"s", "d/b": b"b"}
    others = {"d/a.txt": text.replace(b"two", b"2"), "b": b"other", "same": b"s", "copy": b""}
    others["b.bak"] = b"b"
    contents |= {*edits.values(), *others.values()}
    for device, files in ((one, edits), (two, others)):
        for path, data in files.items():
            device.write(path, data)
    await in_turn(one, two, one)
    merged = {"d/a.txt": b"1\n-\n2\n", "b": b"first", "b (conflict, pc2)": b"other", "empty": b""}
    assert plain(one.files()) == edits | others | merged
    assert one.files() == two.files() == await drives.files()


async def sizes_around_the_limits(drives: Drives) -> None:
    sizes = SMALL_BYTES - 1, SMALL_BYTES, 1016 * 4096, len(LARGE)
    one, two = await encrypted_devices(drives, {str(size): LARGE[:size] for size in sizes})
    assert (await drives.attributes(str(sizes[0]))).size_bytes == stored_size(sizes[0])
    one.write(str(SMALL_BYTES), LARGE[1:])
    await in_turn(one, two)
    three = await drives.device()
    for path, data in one.files().items():
        three.write(path, data)
    await three.sync()
    assert three.files() == two.files() == one.files()
    assert "/sync/batch" not in three.link.routes  # equal files are joined
    assert not any(one.inode(".dfs/staging").entries for one in (one, two, three))


async def killed_at(device, route_end: str, count: int = 1) -> None:
    def on_request(route: str, body: bytes) -> None:
        if sum(one.endswith(route_end) for one in device.link.routes) == count:
            device.kill()

    device.link.routes.clear()
    device.link.on_request = on_request
    assert await device.run(once=True) is None
    device.link.on_request = lambda route, body: None
    await device.env.clock.sleep(1)
    device.link.routes.clear()
    device.link.sent_bytes = device.link.received_bytes = 0


def staged(device):
    entries = device.inode(".dfs/staging").entries
    return max(entries.values(), key=lambda one: len(one.data))


def zero_a_block(file) -> None:
    file.data = file.data[:18] + bytes(4128) + file.data[18 + 4128 :]


async def transfers_resume(drives: Drives) -> None:
    one, two = await encrypted_devices(drives, {})
    one.write("large", LARGE)
    await killed_at(one, "/seal")
    await one.sync()
    await killed_at(two, "/read", 3)
    await two.sync()
    assert max(one.link.sent_bytes, two.link.received_bytes) < 100_000
    assert two.files() == {"large": LARGE}


async def a_damaged_upload_begins_again(drives: Drives) -> None:
    """E3: pieces of the first encryption are not kept."""
    (one, _) = await encrypted_devices(drives, {})
    one.write("large", LARGE)
    await killed_at(one, "/seal")
    zero_a_block(staged(one))
    await one.sync()
    assert one.link.routes.count("/sync/uploads/seal") == 1
    assert await drives.files() == {"large": LARGE}


async def a_damaged_download_is_fetched_again(drives: Drives) -> None:
    one, two = await encrypted_devices(drives, {})
    one.write("large", LARGE)
    await one.sync()
    await killed_at(two, "/read", 3)
    zero_a_block(staged(two))
    await two.sync()
    assert two.files() == {"large": LARGE}


async def damage_is_reported_and_replaces_nothing(drives: Drives) -> None:
    """E4"""
    files = {"small": b"small", "large": LARGE[:SMALL_BYTES], "cut": b"cut"}
    one, two = await encrypted_devices(drives, files)
    mount = drives.site.mount
    for path in ("small", "large"):
        file = await mount.open_file((await drives.attributes(path)).inode, ROOT, write=True)
        await file.write(20, b"damage")
        await file.close()
    await mount.perform(SetAttributes((await drives.attributes("cut")).inode, ROOT, size_bytes=9))
    await mount.commit()
    two.write("small", b"edit")
    for device in (one, two):
        assert reasons(await device.sync("incomplete")) == dict.fromkeys(files, DOES_NOT_DECRYPT)
    assert (one.files(), two.files()) == (files, files | {"small": b"edit"})


@asynccontextmanager
async def unmarked(drives: Drives) -> AsyncIterator[None]:
    """A context in which the cluster takes plain names, as earlier releases did."""
    await drives.site.mount.perform(RemoveXattr(drives.home, MARK, ROOT))
    yield
    await drives.site.mount.perform(SetXattr(drives.home, MARK, MARK_VALUE, 0, ROOT))


async def a_foreign_name_is_no_removal(drives: Drives) -> None:
    """E4"""
    files = {"a": b"a", "b": b"b", "d/c": b"c"}
    one, _ = await encrypted_devices(drives, files)
    async with unmarked(drives):
        await rename(drives, "a", drives.home, b"plain")
    assert reasons(await one.sync("incomplete"))["plain"] == FOREIGN_NAME
    async with unmarked(drives):
        stray = int(await drives.site.folder(ANN, "/ann/stray"))
        await rename(drives, "b", stray, drives.stored_path(b"b"))
        await rename(drives, "d", drives.home, b"e")
    await one.sync("incomplete")
    assert one.files() == files


async def a_decrypted_name_is_checked(drives: Drives) -> None:
    """E4"""
    one, _ = await encrypted_devices(drives, {})
    name = drives.key.names.encrypt(b"../a").decode()
    await drives.site.put(ANN, f"/ann/{name}", drives.stored(b"a"))
    await drives.site.mount.commit()
    assert reasons(await one.sync("incomplete")) == {name: FOREIGN_NAME}


async def long_names(drives: Drives) -> None:
    """E5"""
    longest = "n" * 171 + ".odt"
    one, two = await encrypted_devices(drives, {longest: b"", "old": b"old"})
    one.write(longest, b"one")
    two.write(longest, b"two!")
    await in_turn(one, two, one)
    assert sorted(one.files().values()) == [b"old", b"one", b"two!"]
    before = await drives.files()
    one.write("s" * 176, b"small")
    one.write("l" * 176, LARGE[:SMALL_BYTES])
    one.write("d" * 176 + "/a", b"a")
    one.move("old", "m" * 176)
    found = reasons(await one.sync("incomplete"))
    assert [found[letter * 176] for letter in "sldm"] == [TOO_LONG] * 4
    assert await drives.files() == before


async def listings_in_pages(drives: Drives) -> None:
    """A page may end with `gocryptfs.conf`, or with a name that does not decrypt."""
    one, _ = await encrypted_devices(drives, {str(n): b"" for n in range(12)})
    async with unmarked(drives):
        await drives.site.put(ANN, "/ann/M")
    await drives.site.mount.commit()
    with Taps() as taps:
        taps.replace(following, "ENTRIES_MAX", 1)
        three = await drives.device()
        assert list(reasons(await three.sync("incomplete"))) == ["M"]
    assert three.files() == one.files()


async def mark(drives: Drives, inode: int) -> None:
    await drives.site.mount.perform(SetXattr(inode, MARK, MARK_VALUE, 0, ROOT))
    await drives.site.mount.commit()


async def a_plain_folder_leaves_an_encrypted_one_alone(drives: Drives) -> None:
    """E6"""
    one = await drives.device()
    one.place("d/secret/")
    await one.sync()
    await mark(drives, (await drives.attributes("d/secret")).inode)
    await drives.site.put(ANN, "/ann/d/secret/gocryptfs.conf", b"{}")
    await drives.site.mount.commit()
    one.write("d/secret/pay", b"pay")
    one.link.routes.clear()
    assert reasons(await one.sync("incomplete")).get("d/secret") == api.ENCRYPTED
    assert "/sync/batch" not in one.link.routes
    assert one.files() == {"d/secret/pay": b"pay"}
    one.remove("d")
    await one.sync("incomplete")
    assert await drives.files() == {}
    assert await drives.attributes("d/secret/gocryptfs.conf")


async def a_plain_client_stops_if_its_folder_is_encrypted(drives: Drives) -> None:
    """E6"""
    one = await drives.device()
    await one.sync()
    await mark(drives, drives.home)
    one.write("pay", b"pay")
    assert (await one.sync("stopped")).message == api.NOW_ENCRYPTED
    assert "/sync/batch" not in one.link.routes


async def the_gateway_refuses_an_older_client(drives: Drives) -> None:
    """E6"""
    await mark(drives, drives.home)
    one = await drives.device()
    one.write("pay", b"pay")
    one.place("d/")
    with Taps() as taps:
        taps.replace(api.Api, "decrypts", True)
        assert "end-to-end encrypted" in reasons(await one.sync("incomplete"))["pay"]
    assert await drives.tree() == {}


async def a_decrypted_folder_does_not_enter_a_plain_one(drives: Drives) -> None:
    """E6"""
    one = await drives.device()
    one.write(f"HR/.dfs/{ENCRYPTED_MARK.decode()}", b"")
    one.write("HR/pay", b"pay")
    assert reasons(await one.sync("incomplete"))["HR"] == scanner.MISPLACED_ENCRYPTED
    assert await drives.files() == {}


SCENARIOS = {
    one.__name__: one
    for one in (
        conflicts_merges_and_no_leak,
        sizes_around_the_limits,
        transfers_resume,
        a_damaged_upload_begins_again,
        a_damaged_download_is_fetched_again,
        damage_is_reported_and_replaces_nothing,
        a_foreign_name_is_no_removal,
        a_decrypted_name_is_checked,
        long_names,
        listings_in_pages,
        a_plain_folder_leaves_an_encrypted_one_alone,
        a_plain_client_stops_if_its_folder_is_encrypted,
        the_gateway_refuses_an_older_client,
        a_decrypted_folder_does_not_enter_a_plain_one,
    )
}


@pytest.mark.parametrize("name", SCENARIOS)
def test_a_scenario(name: str, tmp_path) -> None:
    with_drives(tmp_path, SCENARIOS[name])


# The scenario that finds it, and the function with its text before and after.
MUTANTS = {
    "E3-name_the_original": (
        conflicts_merges_and_no_leak,
        (EncryptedApi._encrypted, 'change.copy_of = b""', "pass"),
    ),
    "E3-compare_ciphertext": (
        conflicts_merges_and_no_leak,
        (
            EncryptedApi._decrypted,
            "hashlib.sha256(data).digest()",
            "hashlib.sha256(data if with_data else stored.data).digest()",
        ),
    ),
    "E3-resume_another_encryption": (
        a_damaged_upload_begins_again,
        (EncryptedTransfers._upload_file, "await self.patiently(self.give_up, id)", "pass"),
    ),
    "E3-trust_the_staged_upload": (
        a_damaged_upload_begins_again,
        (EncryptedTransfers._sum_if_whole, "plain_sum.digest() == step.local.sum", "True"),
    ),
    "E3-trust_the_staged_download": (
        a_damaged_download_is_fetched_again,
        (encrypted_transfers._CheckedPart.keep, "noted == self._check(longer.digest())", "noted"),
    ),
    "E4-take_damage_for_empty": (
        damage_is_reported_and_replaces_nothing,
        (
            EncryptedApi._decrypted,
            "Fetched(error=UNDECRYPTABLE)",
            "Fetched(_plain_node(stored.node), hashlib.sha256().digest())",
        ),
    ),
    "E4-remove_what_is_renamed": (
        a_foreign_name_is_no_removal,
        (planner.Planner._may_be_undecryptable, "file.id in ids", "False"),
    ),
    "E4-remove_what_is_moved": (
        a_foreign_name_is_no_removal,
        (planner.Planner._may_be_undecryptable, "has_folders or", ""),
    ),
    "E4-trust_names": (a_decrypted_name_is_checked, (names.Names.decrypt, 'b"/" in name', "False")),
    "E5-long_conflict_copies": (
        long_names,
        (engine.Engine.__init__, "marks.NAME_MAX_BYTES", "NAME_MAX_BYTES"),
    ),
    "E5-send_long_names": (long_names, (encrypted_api._fits, "NAME_MAX_BYTES", "255")),
    "E6-sync_ciphertext": (
        a_plain_folder_leaves_an_encrypted_one_alone,
        (following._described, "node.is_folder and", "False and"),
    ),
    "E6-sync_on": (
        a_plain_client_stops_if_its_folder_is_encrypted,
        (api.Api.changes, "found.is_encrypted and", "False and"),
    ),
    "E6-take_plain_names": (
        the_gateway_refuses_an_older_client,
        (call.Call.require_free, "if comes_or_goes and", "if False and"),
    ),
    "E6-upload_a_decrypted_folder": (
        a_decrypted_folder_does_not_enter_a_plain_one,
        (scanner.Scanner._of_other_engine, "ENCRYPTED_MARK", "SHARE_MARK"),
    ),
}


@pytest.mark.parametrize("name", always(MUTANTS))
def test_a_scenario_finds_a_mutant(name: str, tmp_path) -> None:
    scenario, edit = MUTANTS[name]
    with Taps() as taps:
        taps.edit(*edit)
        with pytest.RaisesGroup(AssertionError, flatten_subgroups=True, allow_unwrapped=True):
            with_drives(tmp_path, scenario)


def test_the_mutants_fit_the_source() -> None:
    for _, edit in MUTANTS.values():
        with Taps() as taps:
            taps.edit(*edit)
