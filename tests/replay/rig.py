"""Simulated mounts that keep a journal, and what tests ask about their files."""

import stat
from contextlib import asynccontextmanager
from dataclasses import replace

import trio

from dfs.client.replay.rescue import PREFIX
from dfs.client.replay.rescue import REPORT as REPORT
from dfs.client.shards.router import open_router
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import Create, MakeDirectory

ANN, BOB = Credentials(1001, 1001), Credentials(1002, 1002)
RESCUE = PREFIX.encode()


@asynccontextmanager
async def mounted(env, config, **limits):
    config = replace(config, limits=replace(config.limits, **limits))
    options = {"sync": False, "hard": True, "kernel_caches": True, "replays": True}
    async with open_router(env, config, f"{env.name} pid 1 /mnt", **options) as client:
        yield client


async def folder(client, parent, name, caller=ROOT, mode=0o777):
    return (await client.perform(MakeDirectory(parent, name, mode, caller))).inode


async def create(client, parent, name, caller=ROOT, mode=0o666, *, exclusive=False):
    return await client.create_file(Create(parent, name, mode, exclusive, caller))


async def put(client, parent, name, data, caller=ROOT, mode=0o666):
    file = await create(client, parent, name, caller, mode)
    await file.write(0, data)
    await file.leave()
    await file.close()
    return file.inode


async def whole(file):
    data = b""
    while piece := await file.read(len(data), 1 << 20):
        data += piece
    return data


async def contents(client, inode):
    file = await client.open_file(inode, ROOT, write=False)
    try:
        return await whole(file)
    finally:
        await file.close()


async def listing(client, directory):
    found, cookie, is_complete = {}, 0, False
    while not is_complete:
        page = await client.read_directory(directory, cookie, 1000)
        found |= {entry.name: entry.attributes for entry in page.entries}
        cookie, is_complete = page.entries[-1].cookie if page.entries else 0, page.complete
    return {name: row for name, row in found.items() if name not in (b".", b"..")}


async def rows_below(client, directory, prefix=b""):
    found = {}
    for name, row in (await listing(client, directory)).items():
        found[prefix + name] = row
        if stat.S_ISDIR(row.mode):
            found |= await rows_below(client, row.inode, prefix + name + b"/")
    return found


async def files_below(client, directory):
    """Return the contents of the files in place, and of those in rescue folders, by path."""
    placed, rescued = {}, {}
    for path, row in (await rows_below(client, directory)).items():
        if stat.S_ISREG(row.mode):
            (rescued if RESCUE in path else placed)[path] = await contents(client, row.inode)
    return placed, rescued


def waiting_tasks():
    """Where the tasks wait that belong to programs, faults or replays."""
    lines, tasks = [], [trio.lowlevel.current_root_task()]
    for task in tasks:
        tasks += [child for nursery in task.child_nurseries for child in nursery.child_tasks]
        frames = list(task.iter_await_frames())
        if any("replay" in frame.f_code.co_filename for frame, _ in frames):
            lines.append(" > ".join(f"{frame.f_code.co_name}:{line}" for frame, line in frames))
    return "\n".join(lines)
