"""What others share with the user, and how one becomes a synced folder of its own (D14).

An accepted share is a directory in `FOLDER/Shared with me` with its own `.dfs`. No list names it,
so renaming or removing it needs no bookkeeping. One rename puts it there, complete.
"""

import os
import shutil
from collections.abc import Iterator
from itertools import count
from typing import Any, Literal
from unicodedata import normalize

from filelock import FileLock
from msgspec import Struct
from msgspec.structs import replace

from dfs.errors import Code, Failure, ignoring, printable
from dfs.remote import windows
from dfs.remote.crypt.keyring import Unlocked
from dfs.remote.drive.names import LITTER, SHARED, folded
from dfs.remote.drive.real import settings
from dfs.remote.drive.real.settings import Accepted, FolderSettings, Own
from dfs.remote.drive.seams import OWN
from dfs.remote.drive.status import Status, Unsynced
from dfs.remote.rest import RestClient

STRAY = "it is no accepted share, so nothing syncs it: move it into one, or to your own files"
NAME_BYTES = 200  # which leaves room for a number
UNFINISHED = "accepting"  # in the outer folder's `.dfs`


class Offer(Struct, frozen=True):
    """A folder that the user may sync. `by` is "" for a team folder, whose `id` is its path."""

    id: str
    name: str
    by: str
    permission: Literal["view", "edit"]
    top: int
    path: str
    is_encrypted: bool = False  # as the gateway says

    @property
    def title(self) -> str:
        return f"{self.by}/{self.name}" if self.by else self.path

    def is_called(self, name: str) -> bool:
        names = self.id, self.name, self.title
        return normalize("NFC", name) in (normalize("NFC", one) for one in names)


async def offers(rest: RestClient) -> list[Offer]:
    """Return each team folder and shared folder once. Raises Failure."""
    answer = await rest.call("GET", "/shares", {"received": "true"})
    found = [_offer(file, id=file["path"], by="") for file in answer.get("teams", [])]
    for share in answer["received"]:
        if share["file"]["kind"] == "folder":
            found.append(_offer(share["file"], id=share["share_id"], by=share["maker"]))
    by_top = {one.top: one for one in reversed(found)}
    return sorted(by_top.values(), key=lambda one: (one.name.casefold(), one.id))


def called(name: str, offers: list[Offer]) -> Offer:
    """Return the one with that name or id. Raises Failure CONFIG."""
    found = [one for one in offers if one.id == name]
    found = found or [one for one in offers if one.is_called(name)]
    if len(found) == 1:
        return found[0]
    text = f"no shared folder is called {name}: `dfs drive shares` lists yours"
    if found:
        choices = ", ".join(f"{one.title} ({one.id})" for one in found)
        text = f"several shared folders are called {name}: name one of {choices}"
    raise Failure(Code.CONFIG, printable(text))


def _offer(file: Any, *, id: str, by: str) -> Offer:
    return Offer(
        id=id,
        name=file["file_name"],
        by=by,
        permission="edit" if "write" in file["may"] else "view",
        top=int(file["file_id"]),
        path=file["path"],
        is_encrypted=file.get("is_encrypted", False),
    )


async def offered_tops(rest: RestClient, accepted: Accepted, path: bytes) -> list[int]:
    """Like `Connection.find`, but no other folder can replace an accepted one (D15).

    After a restore its id may mean another folder, so the share's id or the path has to agree.
    """
    for one in await offers(rest):
        if one.top == accepted.top:
            is_same = one.id == accepted.id or one.path == path.decode(errors="replace")
            return [one.top] if is_same else []
    raise Failure(Code.ERRNO, "the share has ended", detail="top_gone")


def synced_tops(url: str) -> dict[int, Own]:
    """Return this machine's folders of one gateway, by the ids of the cluster's folders."""
    found = ((own.read_if_possible(), own) for own in settings.synced_folders())
    return {known.top: own for known, own in found if known and known.url == url}


async def require_apart(rest: RestClient, offer: Offer) -> None:
    """Raise Failure if some files would be here twice. Tidying one copy would remove both."""
    above_offer = await _with_ancestors(rest, offer.top)
    for top, own in synced_tops(rest.url).items():
        if top in above_offer:
            raise _refusal(f"{offer.title} is synced already, in {own.folder}")
        if offer.top in await _with_ancestors(rest, top):
            text = f"a part of {offer.title} is synced in {own.folder}"
            raise _refusal(f"{text}: `dfs drive remove` that first")


async def _with_ancestors(rest: RestClient, id: int) -> list[int]:
    with ignoring(Code.ERRNO):  # a share that has ended
        answer = await rest.call("GET", f"/files/{id}/ancestors")
        return [id, *(int(one["file_id"]) for one in answer["folders"])]
    return [id]


def accept(
    outer: Own,
    offer: Offer,
    name: str | None,
    excluded: list[bytes],
    unlocked: Unlocked | None = None,
) -> Own:
    """Give a share its folder, and return that. Raises OSError and Failure."""
    if name is not None and not _is_usable(name):
        raise _refusal(f"{name!r} cannot be a folder's name: choose another, without a slash")
    with FileLock(outer.path / "accepting.lock"):
        _reserve_place(outer)
        wanted = FolderSettings(outer.read().url, offer.top, offer.path.encode(), excluded=excluded)
        if unlocked is not None:
            wanted.encrypt_with(unlocked)
        for candidate in _names(offer) if name is None else [name]:
            own = Own(os.path.join(outer.shares_path, candidate))
            earlier = own.accepted()
            if earlier is not None and earlier.top == offer.top:
                _take_up(own, offer, wanted)
                return own
            taken = (folded(os.fsencode(one)) for one in os.listdir(outer.shares_path))
            if folded(os.fsencode(candidate)) not in taken:
                _create(outer, candidate, offer, wanted)
                return own
    raise _refusal(f"{own.folder} exists, and its files must not join a share: choose another name")


def _reserve_place(outer: Own) -> None:
    """The outer folder's client has to keep out before anything is there, even an older one."""
    known = outer.read()
    if known.encrypted:
        raise _refusal(
            f"{outer.folder} is encrypted, and cannot hold shares: choose another folder"
        )
    if not known.has_shares:
        if os.path.lexists(outer.shares_path):
            raise _refusal(f"{outer.shares_path} is one of your own folders: rename it first")
        outer.write(replace(known, format=settings.WITH_SHARES))
    if outer.shares_path.is_symlink():
        raise _refusal(f"{outer.shares_path} is a symbolic link: remove it first")
    outer.shares_path.mkdir(0o700, exist_ok=True)


def _create(outer: Own, name: str, offer: Offer, wanted: FolderSettings) -> None:
    new = Own(os.path.join(outer.path, UNFINISHED))
    shutil.rmtree(new.folder, ignore_errors=True)
    new.path.mkdir(0o700, parents=True)
    new.write(wanted)
    new.keep_accepted(Accepted(offer.id, offer.top, new.path.stat().st_ino, [os.fsencode(name)]))
    os.rename(new.folder, outer.shares_path / name)  # which replaces no folder with files


def _take_up(own: Own, offer: Offer, wanted: FolderSettings) -> None:
    """Sync a folder again that was restored from a backup. Its files are compared anew."""
    accepted = own.accepted()
    assert accepted is not None
    if known := own.read_if_possible():
        wanted.excluded = list(dict.fromkeys((*known.excluded, *wanted.excluded)))
    if own.encrypted_path.exists() and not wanted.encrypted:
        raise _refusal(f"{own.folder} was encrypted: `dfs crypt unlock` the share first")
    own.write(wanted)
    own.keep_accepted(replace(accepted, id=offer.id, inode=own.path.stat().st_ino))


def _names(offer: Offer) -> Iterator[str]:
    """Anybody can choose a share's name, so it may be hidden, taken or impossible here."""
    name = offer.name.encode()[:NAME_BYTES].decode(errors="ignore").lstrip(".")
    name = name if _is_usable(name) else "Shared folder"
    yield name
    yield from (f"{name} ({number})" for number in count(2))


def _is_usable(name: str) -> bool:
    is_special = name.lower() in ("", ".", "..", os.fsdecode(OWN))
    has_bad_character = "/" in name or any(one < " " for one in name)
    return not (is_special or has_bad_character or windows.name_refusal(os.fsencode(name)))


def with_strays(outer: Own, status: Status) -> Status:
    """Add what lies beside the accepted shares, where no engine looks (D13)."""
    names = [os.fsencode(os.path.basename(one.folder)) for one in outer.strays()]
    paths = [SHARED + b"/" + name for name in names if name not in LITTER]
    known = outer.read_if_possible()
    is_file = outer.shares_path.is_symlink() or outer.shares_path.is_file()
    if known and known.has_shares and is_file:
        paths = [SHARED]
    if not paths:
        return status
    strays = [Unsynced(path, STRAY, is_problem=True) for path in paths]
    phase = "incomplete" if status.phase == "synced" else status.phase
    return replace(status, phase=phase, unsynced=[*status.unsynced, *strays])


def _refusal(text: str) -> Failure:
    return Failure(Code.CONFIG, printable(text))
