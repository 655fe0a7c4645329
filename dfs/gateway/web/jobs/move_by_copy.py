"""The extra steps of a move that copies and deletes, so that its files get new inodes.

Tokens follow, and shares and comments without an identity; the masters move the others
(`master.state.files.copy_moves`). An identity cannot leave its shard. So in another one the copy
gets a new identity, and the records that name the old one are changed.

While the source is removed, the copy of a folder has the attribute `COPY_OF` with the source's
inode. It stays if the move ends halfway, also when the gateway dies. So the rest of the source is
never taken for a replacement of the whole copy.
"""

from collections.abc import Mapping, Sequence
from functools import partial

from msgspec.structs import replace

from dfs.files.records.schema import Copies
from dfs.files.records.upkeep import Records
from dfs.files.trees import Item
from dfs.files.user_files import Files, attribute_of
from dfs.gateway.common.rights import Node
from dfs.gateway.web.parts import Parts
from dfs.messages.common import ROOT
from dfs.messages.identities import FileIdentity
from dfs.messages.operations import RemoveXattr, SetXattr

COPY_OF = b"trusted.web.copy_of"
ASKED_AT_ONCE = 1000  # identities


async def mark(files: Files, copy: int, source: int) -> None:
    """Note durably that a folder is the whole copy of one that is about to be removed."""
    await files.perform(SetXattr(copy, COPY_OF, b"%d" % source, 0, ROOT))
    await files.commit()


async def unmark(files: Files, copy: int) -> None:
    """Note that the source is gone."""
    with files.clearing_up():
        await files.perform(RemoveXattr(copy, COPY_OF, ROOT))


async def is_rest_of(parts: Parts, source: Node, copy: Node) -> bool:
    """Whether a move from the one folder to the other has ended halfway."""
    return await attribute_of(parts.client, copy.inode, COPY_OF, ROOT) == b"%d" % source.inode


async def follow(
    parts: Parts, uids: Sequence[int], items: Sequence[Item], top: Item, made: Mapping[int, int]
) -> None:
    """Let the shares and tokens of these users and of the files' owners lead to the copies.

    `made` has the copy of each inode, and `top` is the copy of the first item.
    """
    await parts.comments.follow_copy(items, top, made)
    for uid in dict.fromkeys((*uids, *(item.attributes.uid for item in items))):
        for share in await parts.shares.given(uid):
            if share.identity:
                continue
            if (shared_inode := await parts.share_rights.top_of(share)) in made:
                old = next(item for item in items if item.attributes.inode == shared_inode)
                folder, name = top[:2] if old is items[0] else (made[old.directory], old.name)
                place = made[shared_inode], share.folder and folder, name
                await parts.shares.move(share.id, *place, owner=top.attributes.uid)
        if top.is_folder:
            await _follow_tokens(parts, uid, made)


async def follow_into_shard(
    parts: Parts, items: Sequence[Item], top: Item, made: Mapping[int, int]
) -> None:
    """Let the shares, comments and favourites of a tree lead to its copy in another shard."""
    identities, successors = parts.share_rights.identities, dict[int, FileIdentity]()
    copied = [item for item in items if item.attributes.inode in made]
    for start in range(0, len(copied), ASKED_AT_ONCE):
        some = copied[start : start + ASKED_AT_ONCE]
        found = await identities.of_versions([item.attributes.inode for item in some])
        for item, old in zip(some, found, strict=True):
            if old.holder == item.attributes.inode:
                folder = top.directory if item is items[0] else made[item.directory]
                number = await identities.assign(made[old.holder], folder)
                successors[old.number] = FileIdentity(number, made[old.holder], folder)
    if successors:
        await follow_identities(parts, successors)


async def follow_identities(parts: Parts, successors: Mapping[int, FileIdentity]) -> None:
    """Change the records that name these identities. It can be repeated."""
    await Records(parts.client).follow(Copies(directories={}, identities=successors))


async def follow_teams(parts: Parts, made: Mapping[int, int]) -> None:
    """Let the copies of team folders take their places."""
    teams = map(int, await parts.teams.all())
    if copied := {folder: made[folder] for folder in teams if folder in made}:
        await Records(parts.client).follow(Copies(directories=copied, identities={}))


async def _follow_tokens(parts: Parts, uid: int, made: Mapping[int, int]) -> None:
    for name, token in (await parts.tokens.of(uid)).items():
        if token.directory in made:
            moved = partial(replace, directory=made[token.directory])
            await parts.tokens.documents.change(name, moved)
