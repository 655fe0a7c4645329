"""Lets a process of a test cluster kill itself at one step of a job. Never part of the product.

Python imports this module at its start if it is on PYTHONPATH. The file DFS_KILL_AT names one of
`STEPS`, and "before" or "after". The process that gets there first removes the file, and dies.
"""

import importlib
import os
import signal
from contextlib import suppress
from pathlib import Path

STEPS = {
    "read a source": "chunkserver.packs.sources:Sources.data",
    "place a body": "master.packs.jobs:Jobs._place",
    "store a packet": "chunkserver.packs.stored:StoredBodies._write",
    "write a body": "chunkserver.packs.access:BodyAccess.write",
    "seal": "chunkserver.packs.access:BodyAccess.seal",
    "commit": "master.packs.jobs:Jobs.commit",
    "delete": "chunkserver.control.leader:ControlConnection._delete_idle",
    "rebuild": "chunkserver.packs.service:PackService._rebuild",
    "unpack": "chunkserver.packs.service:PackService._unpack",
}


def die_if_asked(trigger: Path, moment: str) -> None:
    with suppress(FileNotFoundError):
        if trigger.read_text() == moment:
            trigger.unlink()
            os.kill(os.getpid(), signal.SIGKILL)


def plant(trigger: Path, step: str, target: str) -> None:
    module, _, name = target.partition(":")
    class_name, method = name.split(".")
    owner = getattr(importlib.import_module(module), class_name)
    original = getattr(owner, method)

    async def wrapped(*arguments, **options):
        die_if_asked(trigger, f"before {step}")
        answer = await original(*arguments, **options)
        die_if_asked(trigger, f"after {step}")
        return answer

    setattr(owner, method, wrapped)


if "DFS_KILL_AT" in os.environ:
    for one in STEPS.items():
        plant(Path(os.environ["DFS_KILL_AT"]), *one)
