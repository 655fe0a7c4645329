"""Named hosts on a switch, whose links can be slow, lossy or cut.

The switch drops the packets, so their sender gets no error. The namespaces and their processes
belong to `Hosts` of the benchmarks.
"""

import math
import subprocess
import sys
from collections.abc import Sequence
from contextlib import ExitStack
from pathlib import Path

sys.path.append(str(Path(__file__).parents[2] / "scripts/bench"))
from hosts import SWITCH, Hosts, address

ORDINARY_MTU, JUMBO_MTU, ETHERNET_HEADER_BYTES = 1500, 9000, 14
_CHAIN = "bridge faults passing"


class Links:
    """Faults add up, until `heal`."""

    def __init__(self, names: Sequence[str], logs: Path, cleanup: ExitStack) -> None:
        self.numbers = {name: number for number, name in enumerate(names, 1)}
        self.hosts = Hosts(logs, cleanup, count=len(names))
        self.hosts.connect(rtt_ms=0, mbit=math.inf, loss=0)
        self._limited: set[str] = set()
        self._run(SWITCH, "nft add table bridge faults")
        self._run(SWITCH, f"nft add chain {_CHAIN} {{ type filter hook forward priority 0 ; }}")

    def address(self, host: str) -> str:
        return address(self.numbers[host])

    def use_frames(self, mtu: int = ORDINARY_MTU) -> None:
        """Send frames of this size at most, where virtual links would pass 64 KiB at once."""
        for host, number in self.numbers.items():
            self._run(number, "ethtool --offload eth0 tso off")
            for place, device in self._ends(host):
                self._run(place, f"ip link set {device} mtu {mtu}")

    def limit(self, host: str, mbit: float) -> None:
        """Slow the host's link down, in both directions."""
        bucket = f"tbf rate {mbit}mbit burst 16k latency 100ms"
        for place, device in self._ends(host):
            self._run(place, f"tc qdisc replace dev {device} root {bucket}")
        self._limited.add(host)

    def lose(self, host: str, percent: int) -> None:
        """Drop that share of the packets from and to the host. Needs `use_frames`."""
        self._drop_at(host, f"numgen random mod 100 < {percent}")

    def drop_jumbo_frames(self, host: str) -> None:
        """Let only ordinary frames through the host's port. Needs `use_frames(JUMBO_MTU)`."""
        self._drop_at(host, f"meta length > {ORDINARY_MTU + ETHERNET_HEADER_BYTES}")

    def isolate(self, host: str) -> None:
        self._drop_at(host, "")

    def cut(self, one: str, other: str) -> None:
        """These two no longer reach each other, but both reach the rest."""
        for sender, receiver in ((one, other), (other, one)):
            self._drop(f"iifname {self._port(sender)} oifname {self._port(receiver)}")

    def flush_arp_cache(self, host: str) -> None:
        self._run(self.numbers[host], "ip neighbour flush dev eth0")

    def heal(self) -> None:
        self._run(SWITCH, f"nft flush chain {_CHAIN}")
        while self._limited:
            for place, device in self._ends(self._limited.pop()):
                self._run(place, f"tc qdisc delete dev {device} root")

    def _drop_at(self, host: str, condition: str) -> None:
        for direction in ("iifname", "oifname"):
            self._drop(f"{direction} {self._port(host)} {condition}")

    def _drop(self, condition: str) -> None:
        self._run(SWITCH, f"nft add rule {_CHAIN} {condition} drop")

    def _port(self, host: str) -> str:
        return f"to{self.numbers[host]}"

    def _ends(self, host: str) -> list[tuple[int, str]]:
        return [(self.numbers[host], "eth0"), (SWITCH, self._port(host))]

    def _run(self, place: int, command: str) -> None:
        words = self.hosts.on(place, *command.split())
        subprocess.run(words, check=True, stdout=subprocess.DEVNULL)
