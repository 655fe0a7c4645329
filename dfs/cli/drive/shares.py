"""`dfs drive shares` and `accept`: folders of other people within a synced folder."""

import os
import shlex
from typing import Any

import click
import trio

from dfs.cli import output
from dfs.cli.drive import folders, setup
from dfs.errors import Code, Failure, printable
from dfs.remote.drive.real import encrypted, settings, shares
from dfs.remote.drive.real.machine import logged_in
from dfs.remote.drive.real.settings import Own


@click.command("shares")
@click.argument("folder", required=False)
@click.option("--json", "as_json", is_flag=True, help="For programs.")
def list_shares(folder: str | None, as_json: bool) -> None:
    """List your team folders and the folders shared with you.

    They are those of FOLDER's gateway, by default of your last login.
    """
    url = settings.read_machine().url if folder is None else _outer(folder).read().url
    with logged_in(url) as rest:
        offers = trio.run(shares.offers, rest)
    places = {top: own.folder for top, own in shares.synced_tops(url).items()}
    found: list[dict[str, Any]] = [
        {
            "name": one.name,
            "by": one.by or None,
            "permission": one.permission,
            "id": one.id,
            "synced_in": places.get(one.top),
        }
        for one in offers
    ]
    if not found and not as_json:
        output.remark("no folder is shared with you")
        return
    rows = [[printable(value or "-") for value in one.values()] for one in found]
    for offer, fields, row in zip(offers, found, rows, strict=True):
        fields["is_encrypted"] = offer.is_encrypted
        row[2] += ", encrypted" * offer.is_encrypted
    titles = ["name", "by", "permission", "id", "synced in"]
    output.result(found, output.table([titles, *rows]), as_json)


@click.command()
@click.argument("share")
@click.option("--as", "name", metavar="NAME", help="Its name on this device.")
@click.option("--into", metavar="FOLDER", help="The synced folder, if you have several.")
@click.option("--exclude", metavar="PATH", multiple=True, help="Leave out this path below it.")
def accept(share: str, name: str | None, into: str | None, exclude: tuple[str, ...]) -> None:
    """Sync a share or team folder, in "Shared with me" of your synced folder.

    SHARE is its name, MAKER/NAME, or its id in `dfs drive shares`.
    """
    if not settings.synced_folders():
        remedy = "`dfs drive add FOLDER` syncs your home; "
        remedy += f"with --share {shlex.quote(share)} it syncs only this share"
        raise Failure(Code.CONFIG, printable(f"no folder is synced yet: {remedy}"))
    outer = _outer(into)
    with logged_in(outer.read().url) as rest:
        offer = shares.called(share, trio.run(shares.offers, rest))
        trio.run(shares.require_apart, rest, offer)
        unlocked = next(iter(trio.run(encrypted.unlocked_as, rest, offer.top)), None)
    if offer.is_encrypted and unlocked is None:
        remedy = f"`dfs crypt unlock NAME --share {shlex.quote(share)}` first"
        raise Failure(Code.CONFIG, printable(f"{offer.title} is encrypted: {remedy}"))
    place = os.path.join(outer.shares_path, name or offer.name)
    excluded = [setup.path_below(place, one) for one in exclude]
    own = shares.accept(outer, offer, name, excluded, unlocked)
    output.line(printable(f"{own.folder} is synced with {offer.title} while `dfs drive run` runs"))
    if offer.permission == "view":
        output.remark("you may only view it, so your changes there stay on this device")


def _outer(folder: str | None) -> Own:
    found = list(dict.fromkeys((one.outer() or one).folder for one in folders.meant(folder)))
    found = [one for one in found if not Own(one).encrypted_path.exists()] or found
    if len(found) > 1:
        raise Failure(Code.CONFIG, f"you sync {' and '.join(found)}: choose one with --into")
    return Own(found[0])


COMMANDS = list_shares, accept
