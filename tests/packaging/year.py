"""Plays a year of a cluster on six machines, with the packages EARLIER and LATER:

    machines.play(THIS, EARLIER, LATER)

The machines 1 to 3 are installed as docs/operate/install.md says, 4 is a server that is added, and
5 and 6 only mount the cluster. There two programs write and verify all the time, and every event
tells the longest call that either has made meanwhile.
"""

import json
import re
import sys
import time
from collections.abc import Callable
from pathlib import Path
from typing import Any

from tests.crash.power import Disk
from tests.packaging import machines
from tests.packaging.install import SAFE, install, mount, prepare
from tests.packaging.machines import Machine
from tests.whole.writer import Writer

PATIENCE_S = 180.0
ROUNDS = 3  # that both writers make before an event counts as over
LOSS_S = 3.0
TRIES = 3
PROCESSES = 10  # that a call passes
SERVERS = (1, 2, 3, 4)


class Year:
    """The machines, and the two programs that never stop."""

    def __init__(self, on: dict[int, Machine]) -> None:
        self.on = on
        first, second = (Writer(on[n].seen(f"/mnt/dfs/{n}")) for n in (5, 6))
        first.other = second, on[5].seen("/mnt/dfs/6")
        second.other = first, on[6].seen("/mnt/dfs/5")
        self.writers = {5: first, 6: second}
        self.local = Writer(machines.LAYERS / "local")

    def event(self, happens: Callable[[Year], None]) -> None:
        """Have it happen. No call fails, and none takes longer than it may.

        Other work on this machine makes all calls slower. So the same program runs in a local
        directory: a call through the mount passes some ten processes, and each of them may have to
        wait for a processor as long as that one. Beyond this a loss is repeated: what comes by
        chance goes away, and a fault stays.
        """
        limit_s = LIMITS_S.get(happens, LOSS_S)
        for _ in range(TRIES if happens in LOSSES else 1):
            longest_s, call, local_s = self._longest(happens)
            self.type(SAFE, 1)
            about = f"{happens.__name__}: {longest_s:.2f} s ({call}), local {local_s:.2f} s"
            print(about, flush=True)
            if longest_s <= limit_s + PROCESSES * local_s:
                return
        sys.exit(f"{happens.__name__}: a call took {longest_s:.2f} s, and may take {limit_s} s")

    def _longest(self, happens: Callable[[Year], None]) -> tuple[float, str, float]:
        """The longest call on a mount meanwhile, its name, and the longest local one."""
        writers = [*self.writers.values(), self.local]
        for writer in writers:
            writer.calls.forget()
        happens(self)
        self.go_on()
        longest = max((w.calls.longest_s, w.calls.name) for w in self.writers.values())
        return *longest, self.local.calls.longest_s

    def go_on(self) -> None:
        """Return when both programs have gone on."""
        wanted = {number: writer.rounds + ROUNDS for number, writer in self.writers.items()}
        for number, rounds in wanted.items():
            if not self.writers[number].goes_on_to(rounds, PATIENCE_S):
                problem = self.writers[number].problem
                sys.exit(f"the program on machine {number} does not go on: {problem!r}")

    def until(self, condition: Callable[[], bool]) -> None:
        """Ask until it is so. Each time a command is run."""
        give_up_at = time.monotonic() + PATIENCE_S
        while not condition():
            if time.monotonic() > give_up_at:
                sys.exit("it did not come about")

    def type(self, text: str, *numbers: int) -> None:
        """On these machines at the same time; return when it is done."""
        for number in numbers:
            self.on[number].type(text)
        for number in numbers:
            self.on[number].wait()

    def told(self, command: str) -> Any:
        """What a command lists."""
        return json.loads(self.on[5].ask(f"dfs {command} --json | tr -d '\\n'; echo"))

    def process_of_mount(self, number: int) -> int:
        """As `dfs session list` shows it."""
        name = f"machine-{number} "
        clients = [each["client"] for each in self.told("session list")]
        (found,) = (client for client in clients if client.startswith(name))
        return int(re.search(r"pid (\d+)", found)[1])  # type: ignore[index]

    def leader(self) -> int:
        """The machine of the leading master."""
        address = next(m["address"] for m in self.told("status")["masters"] if m["leader"])
        return int(address.partition(":")[0].rpartition(".")[2])


def add_a_server(year: Year) -> None:
    prepare(year.on, 4)
    year.type("systemctl enable --now dfs-chunkserver", 4)
    year.until(lambda: len(year.told("node list")) == 4)


def make_disk(machine: Machine) -> None:
    with machine.new_disk(1 << 30) as device:
        machine.do(f"mkfs.ext4 -q {device}; mkdir -p /disk2; mount {device} /disk2")
    machine.do("install -d -o dfs -g dfs -m 700 /disk2/dfs")


def add_a_disk(year: Year) -> None:
    make_disk(year.on[4])
    data = 's#^data_dirs = .*#data_dirs = ["/srv/dfs", "/disk2/dfs"]#'
    year.type(f"sed -i '{data}' /etc/dfs/chunkserver.toml", 4)
    year.type("systemctl restart dfs-chunkserver", 4)
    year.until(lambda: len(year.told("disk list 4")) == 2)


def lose_a_master(year: Year) -> None:
    leader = year.leader()
    year.type("systemctl kill -s KILL dfs-master", next(n for n in SERVERS if n != leader))


def lose_the_leading_master(year: Year) -> None:
    year.type("systemctl kill -s KILL dfs-master", year.leader())


def lose_a_chunkserver(year: Year) -> None:
    year.type("systemctl kill -s KILL dfs-chunkserver", 3)


def lose_a_disk(year: Year) -> None:
    Disk(Path(), year.on[4].seen("/disk2")).cut()
    year.until(lambda: not all(disk["healthy"] for disk in year.told("disk list 4")))


def replace_the_disk(year: Year) -> None:
    """See "Replacing a dead disk"."""
    year.until(lambda: not any(d["chunks"] for d in year.told("disk list 4") if not d["healthy"]))
    year.type("dfs node maintenance 4 --for 1h && systemctl stop dfs-chunkserver", 4)
    year.type("umount /disk2", 4)
    make_disk(year.on[4])
    year.type("systemctl start dfs-chunkserver", 4)
    year.type("until dfs disk accept 4 /disk2/dfs; do sleep 0.5; done; dfs node back 4", 4)
    year.until(lambda: all(disk["healthy"] for disk in year.told("disk list 4")))


def lose_a_machine(year: Year) -> None:
    """With its master, its chunkserver and its mount."""
    lost = next(n for n in SERVERS if n != year.leader())
    year.on[lost].switch_off()
    year.go_on()
    year.on[lost].switch_on()
    year.on[lost].wait()


def lose_the_leading_machine(year: Year) -> None:
    lost = year.leader()
    year.on[lost].switch_off()
    year.go_on()
    year.on[lost].switch_on()
    year.on[lost].wait()


def lose_a_cable(year: Year) -> None:
    lost = year.leader()
    year.on[lost].plug("down")
    year.go_on()
    year.on[lost].plug("up")


def lose_a_mount(year: Year) -> None:
    """It is mounted with `keep`."""
    year.type("echo safe >/mnt/dfs/third && sync /mnt/dfs/third", 3)
    year.type(f"kill -9 {year.process_of_mount(3)}", 3)
    year.go_on()
    year.type("until grep safe /mnt/dfs/third; do sleep 0.1; done", 3)


def move_to_another_network(year: Year) -> None:
    """See "New addresses": all masters at once."""
    mounts = {number: year.process_of_mount(number) for number in (1, 2, 3, 5, 6)}
    year.type(r"sed -i 's/10\.0\.0\./10.0.1./g' /etc/dfs/*.toml", *year.on)
    for number, process in mounts.items():
        year.type(f"kill -HUP {process}", number)
    for machine in year.on.values():
        machine.renumber("10.0.1")
    for number in SERVERS:
        both = "dfs-master dfs-chunkserver" if number != 4 else "dfs-chunkserver"
        year.on[number].type(f"systemctl restart {both}")
    for machine in year.on.values():
        machine.wait()


def replace_the_key(year: Year) -> None:
    """See docs/operate/security.md."""
    old = year.on[1].ask("grep . /etc/dfs/key")
    new = year.on[1].ask("od -An -vtx1 -w32 -N32 /dev/urandom | tr -d ' '")
    write_keys(year, old, new)
    year.until(lambda: all(len(told["accepts"]) == 2 for told in year.told("key list")))
    write_keys(year, new, old)
    year.until(lambda: len(proven(year)) == 1)
    write_keys(year, new)
    year.until(lambda: all(len(told["accepts"]) == 1 for told in year.told("key list")))


def write_keys(year: Year, *keys: str) -> None:
    lines = " ".join(keys)
    beside = f"cp -p /etc/dfs/key /etc/dfs/key.new && printf '%s\\n' {lines} >/etc/dfs/key.new"
    year.type(f"{beside} && mv /etc/dfs/key.new /etc/dfs/key", *year.on)


def proven(year: Year) -> set[str]:
    """The keys with which any process connects."""
    told = year.told("key list")
    return {each["proves"] for each in told} | {c["key"] for t in told for c in t["connections"]}


def upgrade(year: Year) -> None:
    """See docs/operate/upgrading.md. Installing the package restarts nothing."""
    year.type("dfs meta dump before.dump", 1)
    year.type("apt-get install -y ./dfs_*.deb", *year.on)
    for number in (1, 2, 3):
        year.type(f"systemctl restart dfs-master\n{SAFE}", number)
    for number in SERVERS:
        year.type(f"systemctl restart dfs-chunkserver\n{SAFE}", number)


def reboot_with_an_old_mount(year: Year) -> None:
    """The first shutdown after the upgrade waits for a mount that the earlier release has made."""
    year.type("head -c 20M /dev/urandom >data; cp data /mnt/dfs/data", 3)
    year.on[3].reboot()
    year.type("cmp data /mnt/dfs/data", 3)


def mount_anew(year: Year) -> None:
    again = "umount /mnt/dfs && mount /mnt/dfs"
    year.type(again, 1, 2, 3)
    for number, writer in year.writers.items():
        with writer.pause():
            year.type(again, number)


LOSSES = (
    lose_a_master,
    lose_the_leading_master,
    lose_a_chunkserver,
    lose_a_machine,
    lose_the_leading_machine,
    lose_a_cable,
    lose_a_mount,
)
EVENTS = (
    add_a_server,
    upgrade,
    reboot_with_an_old_mount,
    mount_anew,
    add_a_disk,
    *LOSSES,
    lose_a_disk,
    replace_the_disk,
    move_to_another_network,
    replace_the_key,
)
LIMITS_S: dict[Callable[[Year], None], float] = {
    # Others wait for what the mount on that machine held until its leases are over.
    lose_a_machine: 8.0,
    lose_the_leading_machine: 8.0,
    lose_a_cable: 8.0,
    # Programs wait until all servers have been restarted.
    move_to_another_network: 60.0,
}


def begin(on: dict[int, Machine], earlier: str) -> Year:
    machines.give(on.values(), Path(earlier))
    install(on, before="dfs volume create")  # the year needs no credentials
    for number in (5, 6):
        prepare(on, number)
        mount(on[number])
    return Year(on)


def main(earlier: str, later: str) -> None:
    with machines.made(range(1, 7), machines.IFUPDOWN) as on:
        year = begin(on, earlier)
        with year.local, year.writers[5], year.writers[6]:
            year.go_on()
            for event in EVENTS:
                if event is upgrade:
                    machines.give(on.values(), Path(later))
                year.event(event)
        for writer in year.writers.values():
            writer.check_all()


if __name__ == "__main__":
    main(*sys.argv[1:])
