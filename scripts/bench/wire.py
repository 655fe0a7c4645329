"""A network with a delay, for kernels without netem: `wire.py SECONDS RATE LOSS DESCRIPTOR ...`.

The descriptors are the tun devices of hosts 1, 2 and so on. Each IPv4 packet goes to the host that
the last byte of its destination names, in order and SECONDS later. A host sends at most RATE bytes
a second, and the share LOSS of its packets is dropped. Without these limits the devices pass
segments of up to 64 KiB, so a stream costs this process little. `hosts.py` starts and ends it.
"""

import fcntl
import heapq
import itertools
import os
import random
import select
import struct
import sys
import time
from pathlib import Path

# From linux/if_tun.h.
TUNSETIFF, TUNSETOFFLOAD = 0x400454CA, 0x400454D0
IFF_TUN, IFF_NO_PI, IFF_VNET_HDR = 0x1, 0x1000, 0x4000
TUN_F_CSUM, TUN_F_TSO4 = 0x1, 0x2
HEADER_BYTES = 10  # struct virtio_net_hdr, before each packet
PACKET_BYTES = HEADER_BYTES + (1 << 16)
QUEUE_S = 0.1  # packets that would wait longer for the line are dropped


def open_device(name: str, has_segments: bool = True) -> int:
    """A new tun device in this thread's network."""
    device = os.open("/dev/net/tun", os.O_RDWR)
    request = struct.pack("16sH", name.encode(), IFF_TUN | IFF_NO_PI | IFF_VNET_HDR)
    fcntl.ioctl(device, TUNSETIFF, request.ljust(40, b"\0"))
    fcntl.ioctl(device, TUNSETOFFLOAD, TUN_F_CSUM | TUN_F_TSO4 * has_segments)
    return device


def destination(packet: bytes) -> int | None:
    return packet[HEADER_BYTES + 19] if packet[HEADER_BYTES] >> 4 == 4 else None


def carry(delay_s: float, bytes_per_s: float, loss: float, devices: list[int]) -> None:
    """The windows of TCP bound what is in flight."""
    by_host, chance = dict(enumerate(devices, 1)), random.Random(1)
    free_at, numbers = dict.fromkeys(devices, 0.0), itertools.count()  # when a host's line is free
    in_flight: list[tuple[float, int, int, bytes]] = []
    while True:
        timeout_s = None
        while in_flight and (timeout_s := in_flight[0][0] - time.monotonic()) <= 0:
            os.write(*heapq.heappop(in_flight)[2:])
        readable, _, _ = select.select(devices, [], [], timeout_s if in_flight else None)
        for source in readable:
            packet, now = os.read(source, PACKET_BYTES), time.monotonic()
            target = by_host.get(destination(packet))
            if target and free_at[source] < now + QUEUE_S and chance.random() >= loss:
                free_at[source] = max(now, free_at[source]) + len(packet) / bytes_per_s
                heapq.heappush(
                    in_flight, (free_at[source] + delay_s, next(numbers), target, packet)
                )


if __name__ == "__main__":
    Path("/proc/self/timerslack_ns").write_text("1")  # or each delay is 50 µs longer
    delay_s, bytes_per_s, loss = map(float, sys.argv[1:4])
    carry(delay_s, bytes_per_s, loss, [int(word) for word in sys.argv[4:]])
