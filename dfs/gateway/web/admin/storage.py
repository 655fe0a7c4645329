"""The pages about snapshots, storage classes and the second site."""

import os

from dfs.admin import storage_classes
from dfs.admin.alerts import of_all_shards, remedy, what_happened
from dfs.admin.health import mirror_health
from dfs.client import classes, snapshots
from dfs.client.alerts import dismiss
from dfs.client.shards.clients import naming_shard
from dfs.client.tree import naming
from dfs.config import units
from dfs.gateway.accounts.accounts import Names
from dfs.gateway.web.admin.frame import Action, Page, Root, Values, number, parsed, shard_client
from dfs.gateway.web.call import Call
from dfs.gateway.web.errors import invalid
from dfs.gateway.web.pages import Form
from dfs.messages.classes import StorageClass
from dfs.messages.common import ROOT
from dfs.messages.mirror import Depth, GetMirror, MirrorStatus, PauseMirror, Role, Verify
from dfs.rules.namespace.shard_inodes import shard_of

SHOWN = 200  # snapshots


async def _snapshots(call: Call) -> Values:
    found = await snapshots.listed(call.parts.client)
    newest = sorted(found.snapshots, key=lambda one: -one.taken_ns)
    shown = [(os.fsdecode(one.name), one) for one in newest[:SHOWN]]
    raised = await of_all_shards(call.parts.client, lambda _: None)
    names = Names(call.parts.accounts)
    alerts = [
        (id, what_happened(one, await names.of(one.uid, one.began_ns)), remedy(one))
        for id, one in raised.items()
    ]
    return {
        "snapshots": shown,
        "count": len(newest),
        "schedules": found.schedules,
        "alerts": alerts,
    }


async def _dismiss(call: Call, form: Form) -> None:
    await dismiss(call.parts.client, form["alert"])


async def _take(call: Call, form: Form) -> None:
    await snapshots.create(call.parts.client, os.fsencode(form["name"].strip()))


async def _remove(call: Call, form: Form) -> None:
    found = await snapshots.listed(call.parts.client)
    await snapshots.remove(call.parts.client, snapshots.named(found, os.fsencode(form["name"])))


async def _schedule(call: Call, form: Form) -> None:
    if not (keep := number(form, "keep")):
        raise invalid("A schedule keeps at least one snapshot.", "To stop it, choose “End”.")
    await snapshots.schedule(call.parts.client, parsed(units.seconds, form["every"]), keep)


async def _end_schedule(call: Call, form: Form) -> None:
    await snapshots.schedule(call.parts.client, parsed(units.seconds, form["every"]), 0)


async def _classes(call: Call) -> Values:
    known = await classes.summed(call.parts.client)
    pairs = zip(known.classes, known.uses, strict=True)
    return {
        "classes": [(one, use, storage_classes.in_words(one, known.classes)) for one, use in pairs]
    }


async def _make_class(call: Call, form: Form) -> None:
    new = StorageClass(0, form["name"].strip(), parsed(units.seconds, form["after"]))
    for shard in reversed(await call.parts.client.clients()):  # as `dfs class create` does
        with naming_shard(shard):
            await classes.define(shard, new, ROOT, creates=True)


async def _give_class(call: Call, form: Form) -> None:
    client, path = call.parts.client, os.fsencode(form["path"].strip())
    one = storage_classes.named((await classes.listed(client)).classes, form["class"])
    with naming(path):
        inode = (await Root(client).tree.find(path)).inode
        number = await classes.translated(client, one.number, 0, shard_of(inode))
        await classes.set_class(client, inode, number, ROOT)
    await client.commit()


async def _mirror(call: Call) -> Values:
    status = await (await shard_client(call)).cluster_call(GetMirror(), MirrorStatus)
    findings = list(mirror_health.of_site(status))
    return {
        "mirror": status,
        "link": mirror_health.link_of(status),
        "problems": findings,
        "roles": Role,
    }


async def _pause(call: Call, form: Form) -> None:
    await (await shard_client(call)).cluster_call(PauseMirror(form["do"] == "pause"), may_last=True)


async def _verify(call: Call, _form: Form) -> None:
    await (await shard_client(call)).cluster_call(Verify(Depth.CHECKSUMS), may_last=True)


_FEWER = "Keep {keep} snapshots of the schedule “every {every}”? Older ones of it are removed."
_GIVE = (
    "Give {path} the class {class}? New files in it follow that class, with its key or without one."
)
_OF_SNAPSHOTS = {
    "take": Action(_take, "The snapshot is taken."),
    "remove": Action(
        _remove, "The snapshot is removed.", question="Remove the snapshot {name} for good?"
    ),
    "dismiss": Action(
        _dismiss,
        "The alert is dismissed.",
        question="Dismiss this alert? The snapshot from before the change may then expire at once.",
    ),
    "schedule": Action(_schedule, "The schedule is set.", question=_FEWER),
    "end": Action(
        _end_schedule, "The schedule has ended.", question="End this schedule? Its snapshots stay."
    ),
}
_OF_CLASSES = {
    "make": Action(_make_class, "The class is made."),
    "give": Action(_give_class, "New files there get the class.", question=_GIVE),
}
_OF_MIRROR = {
    "pause": Action(_pause, "The mirror is paused."),
    "resume": Action(_pause, "The mirror goes on."),
    "verify": Action(_verify, "The verification has begun."),
}
PAGES = (
    Page("snapshots", "snapshots", _snapshots, _OF_SNAPSHOTS),
    Page("classes", "classes", _classes, _OF_CLASSES),
    Page("mirror", "mirror", _mirror, _OF_MIRROR, is_of_shard=True),
)
