"""The process that `fuse.coherence.guard` starts. It imports only the standard library.

Its arguments are the mount's pid and the mount point. Its standard output is the connection's file
`abort`, or else the mount's descriptor of /dev/fuse. It does nothing while the mount lives.
"""

import ctypes
import errno
import os
import select
import signal
import stat
import struct
import sys
import threading
from contextlib import suppress

CONNECTION = 1
PR_SET_PDEATHSIG = 1
REQUEST, ANSWER = struct.Struct("=4xIQ"), struct.Struct("=IiQ")  # fuse_in_header, fuse_out_header
REQUEST_MAX_BYTES = 2048 * os.sysconf("SC_PAGE_SIZE")  # a read must fit the largest request
INTERRUPT = 36  # the only request that does not have a new number
NUMBER_STEP, GUESSES = 2, 1000  # guesses between two checks that the mount is still there
PAUSE_S = 0.05


def main(pid: int, mountpoint: str) -> None:
    signal.pthread_sigmask(signal.SIG_BLOCK, signal.valid_signals())
    ctypes.CDLL(None).prctl(PR_SET_PDEATHSIG, int(signal.SIGUSR1))
    parent = _status("self")[1]  # not `pid`, if /proc belongs to another pid namespace
    if os.getppid() == pid and _status(parent)[0] != "Z":
        signal.sigwait([signal.SIGUSR1])
    if stat.S_ISCHR(os.fstat(CONNECTION).st_mode):
        _refuse_requests(pid, mountpoint)
    else:
        os.write(CONNECTION, b"1")


def _status(process: str) -> list[str]:
    with open(f"/proc/{process}/stat") as file:
        return file.read().rpartition(") ")[2].split()


def _refuse_requests(pid: int, mountpoint: str) -> None:
    """Refuse all requests until the mount's last thread has ended.

    The numbers of those that the mount has read are unknown, but lower than that of any new one.
    """
    threading.Thread(target=os.statvfs, args=[mountpoint], daemon=True).start()  # causes a request
    guess = 0
    while os.getppid() == pid:
        if select.select([CONNECTION], [], [], 0 if guess else PAUSE_S)[0]:
            with suppress(BlockingIOError):
                opcode, number = REQUEST.unpack_from(os.read(CONNECTION, REQUEST_MAX_BYTES))
                _refuse(number)
                if not guess and opcode != INTERRUPT:
                    guess = number
        for _ in range(min(GUESSES, guess // NUMBER_STEP)):
            guess -= NUMBER_STEP
            _refuse(guess)


def _refuse(number: int) -> None:
    with suppress(OSError):  # no request with that number is waiting
        os.write(CONNECTION, ANSWER.pack(ANSWER.size, -errno.ENOTCONN, number))


if __name__ == "__main__":
    main(int(sys.argv[1]), sys.argv[2])
