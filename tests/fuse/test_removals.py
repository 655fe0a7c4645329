"""The mount knows since when a program has been removing a directory."""

import os
import threading
from concurrent.futures import ThreadPoolExecutor

from fuse.handlers.removals import AHEAD_NS, MANY, Removals

ME, OTHER, DIRECTORY = os.getpid(), os.getppid(), 7


class Program(Removals):
    def __init__(self) -> None:
        self.time_ns = 10**18
        super().__init__(lambda: self.time_ns)

    def lists(self, thread: int = ME, *, is_empty: bool = False) -> int:
        self.time_ns += 1000
        self.listed(thread, DIRECTORY, self.time_ns, is_empty=is_empty)
        return self.time_ns

    def removes(self, count: int) -> None:
        for _ in range(count):
            self.removing(ME)


def test_a_new_listing_begins_a_new_removal() -> None:
    program = Program()
    program.lists()
    program.removes(3)
    began_ns = program.lists()
    program.lists(OTHER)
    assert program.began_ns(ME, DIRECTORY) == began_ns


def test_a_program_may_list_again_while_it_removes() -> None:
    program = Program()
    began_ns = program.lists()
    program.removes(1)
    program.lists(is_empty=True)
    program.removes(MANY)
    program.lists()
    assert program.began_ns(ME, DIRECTORY) == began_ns


def test_an_old_listing_counts_from_the_next_removal() -> None:
    program = Program()
    program.lists()
    program.time_ns += 100 * AHEAD_NS
    began_ns = program.time_ns - AHEAD_NS
    program.removes(1)
    program.time_ns += 100 * AHEAD_NS
    program.removes(1)
    assert program.began_ns(ME, DIRECTORY) == began_ns


def test_threads_are_one_program_and_unknown_callers_are_none() -> None:
    program = Program()
    with ThreadPoolExecutor(1) as pool:
        began_ns = program.lists(pool.submit(threading.get_native_id).result())
    program.lists(0)
    assert (program.began_ns(ME, DIRECTORY), program.began_ns(0, DIRECTORY)) == (began_ns, 0)
