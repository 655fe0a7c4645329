"""Each row makes one mistake on a safe cluster, and checks the verdict of `dfs status`.

Every row also tries to write. A cluster that takes no writes must not be called safe, and one that
takes them must not be called unavailable. Where the row has a remedy, it must lead back to safe.
"""

import errno
from collections.abc import Awaitable, Callable
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path

import pytest
import trio

from dfs.admin.health.findings import Health, State
from dfs.client import classes
from dfs.config import MasterLimits
from dfs.messages.classes import StorageClass
from dfs.messages.cluster import AcceptDisk, ResetTime, TransferLeadership
from dfs.messages.common import ROOT
from dfs.messages.operations import Rename
from dfs.messages.snapshots import Schedule, SetSchedule
from dfs.net.kms.wrapped import FORMAT, WrappedKey, key_file_text
from dfs.rules.damage.mass_changes import SUSPICIOUS_FILES
from master.state import clock_jumps
from master.state.packs.pack_commands import PutClass
from tests.conftest import ExpectedLogs
from tests.mistakes.site import DAY_S, KEY, OTHER_KEY, YEAR_S, Site, at_site
from tests.simulation.cluster import KEYS_DIR, PORT
from tests.simulation.world.network import SimNetwork
from tests.support.scenarios import content, write_file
from tests.support.sim_packs import Packs

SAFE, DEGRADED, UNAVAILABLE = State.SAFE, State.DEGRADED, State.UNAVAILABLE
MIB = 1 << 20
Step = Callable[[Site], Awaitable[None]]


@dataclass(frozen=True)
class Row:
    make: Step
    state: State
    code: str  # of a finding that has `said` in its text; "": there is no finding at all
    said: str = ""
    writes: bool | None = True  # None: it depends on which server the client meets
    remedy: Step | None = None
    masters: int = 3
    chunkservers: int = 3

    def fits(self, health: Health) -> bool:
        named = any(f.code == self.code and self.said in f.text for f in health.findings)
        return health.state is self.state and (named if self.code else not health.findings)


ROWS: dict[str, Row] = {}


def row(*verdict: object, **more: object) -> Callable[[Step], Step]:
    def add(make: Step) -> Step:
        ROWS[make.__name__] = Row(make, *verdict, **more)
        return make

    return add


# -- clocks


async def reset_time(site: Site) -> None:
    await site.call(ResetTime())


@row(SAFE, "")
async def the_clocks_were_a_year_ahead_for_a_moment(site: Site) -> None:
    await site.set_clocks(YEAR_S)
    assert await site.takes_writes()
    await site.set_clocks(-YEAR_S)


@row(SAFE, "TIME_LEAPT", "by 365 d")
async def all_clocks_are_a_year_ahead(site: Site) -> None:
    await site.set_clocks(YEAR_S)


@row(DEGRADED, "CLOCK_OFF", "ahead of most chunkservers'")
async def the_masters_clocks_are_a_year_ahead(site: Site) -> None:
    await site.set_clocks(YEAR_S, of_all=False)


@row(DEGRADED, "TIME_AHEAD", "dfs clock reset", remedy=reset_time)
async def the_cluster_was_set_up_with_clocks_that_were_ahead(site: Site) -> None:
    await site.set_clocks(-YEAR_S)


# -- who is who


async def stop_clone(site: Site) -> None:
    site.world.crash("clone")


@row(SAFE, "")
async def a_master_is_cloned_to_another_address(site: Site) -> None:
    site.clone("master-3", advertise=f"clone:{PORT}")
    await site.wait(3)
    assert "master 3 runs already at master-3:7000" in site.last_words["clone"]


@row(SAFE, "", masters=1)
async def the_only_master_is_cloned(site: Site) -> None:
    site.clone("master-1", advertise=f"clone:{PORT}")
    await site.wait(3)
    assert "is a clone" in site.last_words["clone"]


async def clone_with_its_address(site: Site, n: int) -> None:
    term = site.leading().raft.term
    site.clone(f"master-{n}", advertise=f"master-{n}:{PORT}")
    await site.wait(10)
    assert [name for name, why in site.world.endings if "is a clone" in why] == ["clone"]
    assert site.leading().raft.term == term


for number in (1, 2, 3):
    ROWS[f"master_{number}_is_cloned_with_its_address"] = Row(
        partial(clone_with_its_address, n=number),
        DEGRADED,
        "MASTER_CLONED",
        f"master {number} runs",
    )


@row(DEGRADED, "MASTER_CLONED", "stop the clone", writes=None, masters=1, remedy=stop_clone)
async def the_only_master_returns_beside_its_clone(site: Site) -> None:
    site.world.crash("master-1")
    site.clone("master-1", advertise=f"clone:{PORT}")
    await site.wait(1)
    site.world.restart("master-1")
    site.changes["client"] = {"masters": (f"master-1:{PORT}", f"clone:{PORT}")}


@row(DEGRADED, "OTHER_CLUSTER", "has another file system", writes=None, masters=1)
async def a_further_master_names_only_itself(site: Site) -> None:
    site.changes["master-2"] = {"masters": {"2": f"master-2:{PORT}"}}
    await site.start_master()


@row(DEGRADED, "SERVER_REFUSED", "has data of another cluster", writes=False, masters=1)
async def the_masters_disk_is_not_mounted(site: Site) -> None:
    site.world.crash("master-1")
    site.unmount("master-1", "/data")
    site.world.restart("master-1")


@row(DEGRADED, "SERVER_REFUSED", "id 2 is in use", remedy=stop_clone, masters=1)
async def a_chunkserver_is_cloned_to_another_address(site: Site) -> None:
    site.clone("chunkserver-2")


@row(DEGRADED, "SERVER_REFUSED", "stop the clone", remedy=stop_clone, masters=1)
async def a_chunkserver_is_cloned_with_its_address(site: Site) -> None:
    site.clone("chunkserver-2", advertise=f"chunkserver-2:{PORT}")


# -- the masters' disks


async def free_masters(site: Site) -> None:
    for name in site.running:
        site.leave_free(name, 1 << 35)


@row(DEGRADED, "MASTER_DISK_FULL", "names are refused;", writes=False, remedy=free_masters)
async def the_leaders_disk_is_full(site: Site) -> None:
    site.leave_free(site.leader(), 40 * MIB)


@row(DEGRADED, "MASTER_DISK_FULL", "refused when it leads")
async def a_followers_disk_is_full(site: Site) -> None:
    site.leave_free(site.follower(), 40 * MIB)


@row(DEGRADED, "MASTER_DISK_NEARLY_FULL", "disk /data", remedy=free_masters)
async def the_leaders_disk_is_nearly_full(site: Site) -> None:
    site.leave_free(site.leader(), 200 * MIB)


@row(DEGRADED, "MASTER_DISK_NEARLY_FULL", "scheduled dumps need", masters=1)
async def there_is_no_space_for_dumps(site: Site) -> None:
    site.leave_free("master-1", 900 * MIB)
    site.restart("master-1", limits=MasterLimits(snapshot_reserve_bytes=1 << 30))


async def free_inodes(site: Site) -> None:
    for name in (*site.running, *site.storing):
        site.world.disk(name).lacks_inodes = False


@row(DEGRADED, "MASTER_DISK_NEARLY_FULL", "no free inodes", remedy=free_inodes, masters=1)
async def a_masters_disk_has_no_inodes(site: Site) -> None:
    site.world.disk("master-1").lacks_inodes = True


@row(DEGRADED, "DISK_NEARLY_FULL", "no free inodes", remedy=free_inodes, masters=1)
async def a_chunkservers_disk_has_no_inodes(site: Site) -> None:
    site.world.disk("chunkserver-2").lacks_inodes = True


@row(DEGRADED, "MASTER_DISK_FULL", "raft.map_size_bytes", writes=False, masters=1)
async def the_map_size_is_too_small(site: Site) -> None:
    site.restart("master-1", raft=replace(site.knobs.raft, map_size_bytes=64 * MIB))


@row(DEGRADED, "STALLED", "nothing can be changed", writes=False, masters=1)
async def the_only_masters_disk_hangs(site: Site) -> None:
    site.restart("master-1", raft=replace(site.knobs.raft, inline_flush_below_s=0.0))
    await site.until_safe()
    site.world.disk("master-1").hang("raft")
    assert not await site.takes_writes()


# -- the chunkservers' disks


async def mount_it(site: Site) -> None:
    site.mount("chunkserver-3", "/disk-a")


async def accept_it(site: Site) -> None:
    assert not site.world.disk("chunkserver-3").exists("/disk-a")
    await site.call(AcceptDisk(3, "/disk-a"))


async def start_without_disk(site: Site) -> None:
    for _ in range(2):
        assert await site.takes_writes()
    site.world.crash("chunkserver-3")
    site.unmount("chunkserver-3", "/disk-a")
    site.world.restart("chunkserver-3")


for name, step in (("a_disk_is_not_mounted", mount_it), ("a_disk_was_replaced", accept_it)):
    ROWS[name] = Row(
        start_without_disk,
        DEGRADED,
        "DISK_MISSING",
        "dfs disk accept 3 /disk-a",
        remedy=step,
        masters=1,
    )


@row(SAFE, "EMPTY_DISK_FAILED", "it was unmounted", masters=1)
async def a_disk_is_unmounted_under_its_server(site: Site) -> None:
    site.unmount("chunkserver-3", "/disk-a")


@row(DEGRADED, "CANNOT_WRITE", "and has 1", writes=False, masters=1)
async def the_data_directories_belong_to_root(site: Site) -> None:
    for n in (1, 2):
        site.world.disk(f"chunkserver-{n}").fail("/disk", errno.EACCES, "write")


@row(DEGRADED, "CANNOT_WRITE", "and has 1", writes=False, chunkservers=1, masters=1)
async def there_is_one_chunkserver_and_two_are_needed(site: Site) -> None:
    pass


@row(DEGRADED, "CANNOT_WRITE", "and has 1", writes=False, masters=1)
async def empty_chunkservers_are_stopped(site: Site) -> None:
    for n in (1, 2):
        site.world.crash(f"chunkserver-{n}")


@row(DEGRADED, "CANNOT_WRITE", "and has 0", writes=False, masters=1)
async def small_disks_have_only_their_reserve_left(site: Site) -> None:
    for name in site.storing:
        site.leave_free(name, 60 * MIB)


@row(SAFE, "NO_CHUNKSERVERS", "only names and small files", writes=None, chunkservers=0, masters=1)
async def no_chunkserver_was_started_yet(site: Site) -> None:
    pass


@row(SAFE, "DISK_SLOW", "disk /disk-a: a request takes 8", masters=1)
async def a_disk_is_slow(site: Site) -> None:
    site.world.disk("chunkserver-2").sync_delay_s = 0.7


@row(DEGRADED, "STALLED", "chunkserver 2", chunkservers=4, masters=1)
async def an_idle_disk_hangs(site: Site) -> None:
    site.world.disk("chunkserver-2").hang("/disk-a")


# -- keys


async def correct_keys(site: Site) -> None:
    for name in (*site.running, *site.storing, "client"):
        site.key_file(name).write_bytes(KEY + b"\n" + OTHER_KEY + b"\n")


@row(DEGRADED, "KEY_FILE", "line 2 is blank", remedy=correct_keys)
async def a_masters_key_file_gets_a_blank_line(site: Site) -> None:
    site.key_file(site.leader()).write_bytes(KEY + b"\n\n" + OTHER_KEY)


@row(DEGRADED, "KEY_FILE", "byte order mark", remedy=correct_keys, masters=1)
async def a_chunkservers_key_file_gets_a_byte_order_mark(site: Site) -> None:
    site.key_file("chunkserver-1").write_bytes(b"\xef\xbb\xbf" + KEY)


@row(DEGRADED, "KEYS_DIFFER", "the key of chunkserver 1", writes=None, remedy=correct_keys)
async def a_new_key_is_used_before_all_servers_accept_it(site: Site) -> None:
    for name in site.running:
        site.key_file(name).write_bytes(KEY + b"\n" + OTHER_KEY)
    site.key_file("chunkserver-1").write_bytes(OTHER_KEY + b"\n" + KEY)


@row(DEGRADED, "KEY_REFUSED", "another key", writes=False)
async def the_operator_has_another_key(site: Site) -> None:
    site.key_file("client").write_bytes(OTHER_KEY)


# -- addresses


@row(SAFE, "")
async def the_leader_is_not_in_client_toml(site: Site) -> None:
    site.changes["client"] = {"masters": (f"{site.follower()}:{PORT}",)}


@row(SAFE, "NO_MEMBER", "names a master at master-3:7000")
async def the_leader_has_moved_to_another_port(site: Site) -> None:
    site.restart("master-3", listen="master-3:7001")
    await site.wait(10)
    await site.until(lambda health: health.state is SAFE)
    await site.call(TransferLeadership(3))
    assert await site.until_leader() == "master-3"


@row(DEGRADED, "LEADER_SILENT", "does not answer this machine")
async def a_firewall_keeps_the_operator_from_the_leader(site: Site) -> None:
    site.world.partition("operator", site.leader())


@row(DEGRADED, "SERVER_OUT_OF_REACH", "nor to any other chunkserver", writes=False, masters=1)
async def all_chunkservers_are_behind_firewalls(site: Site) -> None:
    for name in site.storing:
        site.world.shut(name)


@row(DEGRADED, "LOOPBACK", "chunkserver 2 at chunkserver-2:7000", masters=1)
async def a_host_name_in_listen_is_loopback(site: Site) -> None:
    async def own_host(network: SimNetwork, towards: str) -> str:
        return "127.0.0.1" if towards.startswith("chunkserver-2") else "10.0.0.1"

    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(SimNetwork, "own_host", own_host)
        site.restart("chunkserver-2")
        await site.wait(1)


@row(SAFE, "FEW_MACHINES", "name 2 machines", masters=1)
async def a_configuration_was_copied_with_its_machine(site: Site) -> None:
    for name in ("chunkserver-1", "chunkserver-2"):
        site.restart(name, machine="first")


async def name_each_machine(site: Site) -> None:
    for name in site.storing:
        site.restart(name, machine=name)


@row(DEGRADED, "CANNOT_WRITE", '`machine = "a"`', writes=False, remedy=name_each_machine, masters=1)
async def all_chunkservers_name_one_machine(site: Site) -> None:
    for name in site.storing:
        site.restart(name, machine="a")


@row(UNAVAILABLE, "NO_LEADER", "1 of 3 masters answer", writes=False)
async def two_of_three_masters_are_stopped(site: Site) -> None:
    for name in (site.follower(), site.leader()):
        site.world.crash(name)


@row(SAFE, "TWO_MASTERS", "add a third", masters=2)
async def there_are_two_masters(site: Site) -> None:
    pass


@row(SAFE, "", masters=1)
async def two_chunkservers_are_restarted_during_a_write(site: Site) -> None:
    away = "chunkserver-1", "chunkserver-2"
    async with site.client() as client:
        await write_file(client, b"before", content(1, 70_000), sync=True)
        for name in away:
            site.world.crash(name)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(partial(write_file, client, b"f", content(2, 70_000), sync=True))
            await site.wait(6)
            for name in away:
                site.world.restart(name)
    await site.until(lambda health: health.state is SAFE, 10)


# -- storage classes


async def put_keys(site: Site) -> None:
    Packs(site, None, {}).put_key("vault")


async def pack_a_file(site: Site, **fields: object) -> None:
    async with site.client("operator") as client:
        packs = Packs(site, client, {})
        one, inode = await packs.create("cold", **fields), await packs.write(b"f", content(1, MIB))
        await classes.set_class(client, inode, one.number, ROOT)
        await packs.apply()


async def lose_keys(site: Site, *servers: int) -> None:
    await put_keys(site)
    await pack_a_file(site, key="vault")
    for server in servers:
        site.world.env(f"chunkserver-{server}").disk.unlink(f"{KEYS_DIR}/vault.key")


@row(DEGRADED, "CLASS_KEY_MISSING", "on chunkserver 2;", remedy=put_keys, masters=1)
async def one_server_has_lost_the_key_of_a_class(site: Site) -> None:
    await lose_keys(site, 2)


@row(State.ENDANGERED, "CLASS_KEY_MISSING", "cannot be read", remedy=put_keys, masters=1)
async def all_servers_have_lost_the_key_of_a_class(site: Site) -> None:
    await lose_keys(site, 1, 2, 3)


@row(DEGRADED, "KMS_FAILING", "kms.toml: No such file", remedy=put_keys, masters=1)
async def a_server_has_a_wrapped_key_and_knows_no_service(site: Site) -> None:
    await put_keys(site)
    wrapped = key_file_text(WrappedKey(FORMAT, "packs", "vault:v1:AAAA", "00"))
    site.world.env("chunkserver-2").disk.write_file(f"{KEYS_DIR}/vault.key", wrapped.encode())


@row(DEGRADED, "BUCKET_FAILING", "far.toml", masters=1)
async def the_settings_of_a_bucket_are_gone(site: Site) -> None:
    await pack_a_file(site)
    await site.leading().raft.propose(PutClass(StorageClass(2, "cold", 0, bucket="far")))


async def change_to_auto(site: Site) -> None:
    async with site.client("operator") as client:
        await Packs(site, client, {}).change(k=0, m=0)


@row(DEGRADED, "PACKING_FAILS", "needs 6 chunkservers", remedy=change_to_auto, masters=1)
async def a_code_has_too_few_servers(site: Site) -> None:
    await site.leading().raft.propose(PutClass(StorageClass(0, "standard", 0, 4, 2)))
    async with site.client("operator") as client:
        await write_file(client, b"f", content(1, 70_000), sync=True)
        await classes.freeze(client)


async def stop_with_pieces(site: Site, *servers: int) -> None:
    await pack_a_file(site, k=2, m=2)
    for server in servers:
        site.world.crash(f"chunkserver-{server}")


@row(DEGRADED, "LACKS_COPIES", "with fewer pieces", masters=1, chunkservers=4)
async def a_server_with_a_piece_is_stopped(site: Site) -> None:
    await stop_with_pieces(site, 1)


@row(State.ENDANGERED, "LAST_COPY", "without a piece to spare", masters=1, chunkservers=4)
async def two_servers_of_2_plus_2_are_stopped(site: Site) -> None:
    await stop_with_pieces(site, 1, 2)


@row(State.ENDANGERED, "UNREADABLE", "few pieces", writes=None, masters=1, chunkservers=4)
async def three_servers_of_2_plus_2_are_stopped(site: Site) -> None:
    await stop_with_pieces(site, 1, 2, 3)


# -- limits and schedules


@row(DEGRADED, "SESSIONS_FULL", "limits.max_sessions", writes=False, masters=1)
async def there_are_too_few_sessions(site: Site) -> None:
    async def stay(env: object) -> None:
        async with site.client("mount"):
            await site.wait(DAY_S)

    site.restart("master-1", limits=MasterLimits(max_sessions=1))
    site.world.spawn("mount", stay)


@row(DEGRADED, "SNAPSHOT_LATE", "nearly full", writes=None, masters=1)
async def a_schedule_cannot_take_its_snapshot(site: Site) -> None:
    site.leave_free("master-1", 40 * MIB)
    due_ns = clock_jumps.time_of(site.leading().tables)
    await site.call(SetSchedule(Schedule(3600, 24, due_ns)))


@row(DEGRADED, "MASS_CHANGE", "as ransomware does", masters=1)
async def a_program_locks_many_files(site: Site) -> None:
    async with site.client() as client:
        for number in range(SUSPICIOUS_FILES):
            name, root = b"%d.docx" % number, client.root_inode
            await write_file(client, name, b"an offer")
            await client.perform(Rename(root, name, root, name + b".locked", 0, ROOT))
    await site.wait(6)


@pytest.mark.parametrize("name", ROWS)
def test_the_verdict_after(name: str, tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs("")
    row = ROWS[name]

    async def scenario(site: Site) -> None:
        await row.make(site)
        await site.until(row.fits)
        await site.wait(3)
        assert row.fits(health := await site.status()), health
        if row.writes is not None:
            assert await site.takes_writes() == row.writes
            assert health.state is not (UNAVAILABLE if row.writes else SAFE)
        if row.remedy is not None:
            await row.remedy(site)
            await site.until_safe()
            assert await site.takes_writes()

    at_site(tmp_path, scenario, masters=row.masters, chunkservers=row.chunkservers)


def test_an_election_is_waited_for(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs("")

    async def scenario(site: Site) -> None:
        site.world.crash(site.leader())
        health = await site.status()
        assert (health.state, health.is_seen) == (DEGRADED, True)

    at_site(tmp_path, scenario)


def test_a_copied_id_is_not_taken_for_a_missing_disk(
    tmp_path: Path, expected_logs: ExpectedLogs, caplog: pytest.LogCaptureFixture
) -> None:
    expected_logs("")

    async def scenario(site: Site) -> None:
        site.world.crash("chunkserver-3")
        site.unmount("chunkserver-3", "/disk")
        site.restart("chunkserver-3", id=2)
        await site.wait(3)
        assert "dfs disk accept" not in caplog.text
        assert "set another `id`" in caplog.text
        site.restart("chunkserver-3", id=3)
        await site.wait(3)
        assert "dfs disk accept 3" in caplog.text

    at_site(tmp_path, scenario, masters=1)


def test_a_new_cluster_that_lacks_a_master_reports_no_upgrade(
    tmp_path: Path, expected_logs: ExpectedLogs, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("master.upgrade._is_empty", lambda tables: False)  # it begins at the floor
    expected_logs("")

    async def scenario(site: Site) -> None:
        site.world.crash(site.follower())
        await site.wait(3)
        assert site.leadership().upgrade.awaits()
        codes = [finding.code for finding in (await site.status()).findings]
        assert "MASTER_SILENT" in codes
        assert "UPGRADE" not in codes

    at_site(tmp_path, scenario, is_new=True)
