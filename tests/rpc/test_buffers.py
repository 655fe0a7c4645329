"""Lent buffers are used again, and never while a view of them is left."""

import gc

from dfs.net.rpc.buffers import BufferPool

MIB = 1 << 20


def test_a_buffer_comes_back_with_its_last_view() -> None:
    pool = BufferPool(4 * MIB)
    view = pool.lend(MIB)
    view[:4] = b"used"
    part = memoryview(view.toreadonly()[1:3])
    del view
    assert pool.idle_bytes == 0
    pool.lend(MIB)[:4] = b"else"
    assert part == b"se"
    del part
    assert pool.idle_bytes == 2 * MIB
    assert pool.lend(MIB)[:4] == b"used"


def test_the_pool_keeps_no_more_than_its_limit_of_collected_buffers() -> None:
    pool = BufferPool(2 * MIB)
    cycle = [pool.lend(MIB)[1:] for _ in range(5)]
    cycle.append(cycle)
    del cycle
    gc.collect()
    assert pool.idle_bytes == 2 * MIB


def test_a_buffer_is_no_larger_than_its_view() -> None:
    for size in (0, 1, 4096, MIB - 1, MIB, MIB + 1):
        assert len(BufferPool(MIB).lend(size).obj) == size


def test_idle_buffers_make_way_for_the_size_that_is_in_use() -> None:
    pool = BufferPool(MIB)
    pool.give_back(pool.take(MIB // 2))
    pool.lend(MIB)[:4] = b"used"
    assert pool.lend(MIB)[:4] == b"used"
