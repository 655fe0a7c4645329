"""The pages about people and team folders."""

import os
import re
import unicodedata
from functools import partial

from dfs.admin import quota_trees, volumes
from dfs.client.shards.isolation import note_missed, unless_away
from dfs.config import units
from dfs.gateway.accounts.accounts import Account, Role
from dfs.gateway.accounts.registry import is_login_name
from dfs.gateway.accounts.team_folders import make_team_folder
from dfs.gateway.identity import handover
from dfs.gateway.identity.claims import name_stem
from dfs.gateway.identity.management import ENABLED, NO_SECOND_FACTOR
from dfs.gateway.search.words import folded
from dfs.gateway.web import authentication
from dfs.gateway.web.admin.frame import Action, Page, Root, Values, number, parsed
from dfs.gateway.web.call import Call
from dfs.gateway.web.errors import WebError, invalid
from dfs.gateway.web.pages import Form
from dfs.messages.quotas import QuotaStatus

FIRST_OF_PEOPLE = 1000  # lower uids and gids are the system's
TEAMS = "/teams"
ROLES: dict[str, Role] = {"user": "user", "guest": "guest", "admin": "admin"}


async def _quotas(call: Call) -> dict[str, QuotaStatus]:
    found = await quota_trees.all_quotas(Root(call.parts.client), note_missed)
    return {os.fsdecode(one.path): one for one in found}


async def _groups(call: Call, account: Account) -> str:
    return ", ".join([await call.parts.accounts.groups.name_of(gid) for gid in account.groups])


async def _everybody(call: Call) -> Values:
    accounts = sorted(await call.parts.accounts.all(), key=lambda one: one.name)
    linked = {
        one.uid: one.provider async for _, one in call.parts.people.providers.identities.each()
    }
    people = [(one, await _groups(call, one)) for one in accounts]
    return await _for_handover(call) | {
        "people": people,
        "quotas": await _quotas(call),
        "linked": linked,
        "roles": ROLES,
        "full_names": {
            one.uid: await call.parts.accounts.full_names.of(one.uid) for one in accounts
        },
        "leavers": await handover.deleted_with_homes(call.parts.people.registry, waits=False),
    }


async def _for_handover(call: Call) -> Values:
    accounts = call.parts.accounts
    able = [one for one in await accounts.all() if one.enabled and one.role != "guest"]
    receivers = sorted([(one.name, await accounts.full_names.of(one.uid)) for one in able])
    return {"receivers": receivers, "needs_group": call.parts.people.machine.rules}


async def _account(call: Call) -> Account:
    account = await call.parts.accounts.by_name(call.segments["name"])
    if account is None:
        raise WebError(404, "not_found", "There is no such account.", "It may be deleted.")
    return account


async def _somebody_else(call: Call) -> Account:
    if (account := await _account(call)).uid == call.principal.account.uid:
        raise invalid("That would lock you out.", "Ask another administrator.")
    return account


async def _person(call: Call) -> Values:
    account, parts = await _account(call), call.parts
    return await _for_handover(call) | {
        "account": account,
        "full_name": await parts.accounts.full_names.of(account.uid),
        "groups": await _groups(call, account),
        "quota": (await _quotas(call)).get(account.home),
        "identities": await parts.people.providers.of(account.uid),
        "sessions": [
            one for one in (await parts.sessions.of(account.uid)).values() if not one.is_half
        ],
        "tokens": await parts.tokens.of(account.uid),
        "roles": ROLES,
    }


def _role(form: Form) -> Role:
    if form["role"] not in ROLES:
        raise invalid("There is no such role.", "Load the page again.")
    return ROLES[form["role"]]


def _quota_bytes(form: Form) -> int:
    if form["quota"].strip().isdecimal() and int(form["quota"]):
        raise invalid(
            "The quota has no unit.", f"Write {form['quota'].strip()[:20]}GB, for example."
        )
    return parsed(units.size, form["quota"]) if form["quota"].strip() else 0


async def _set_quota(call: Call, path: str, size_bytes: int) -> None:
    """0 takes the limit of bytes away. One of files stays, and a volume keeps its quota."""
    root, old = Root(call.parts.client), (await _quotas(call)).get(path)
    if size_bytes or (old and (old.files_max or await volumes.find(root.client, old.inode))):
        await quota_trees.set_quota(root, os.fsencode(path), size_bytes, None)
    elif old is not None:
        await quota_trees.remove_quota(root, os.fsencode(path))
    await call.parts.client.commit()


async def _checked(call: Call, form: Form, groups_before: tuple[int, ...] = ()) -> Values:
    groups = None if call.parts.people.machine.rules else form["groups"]
    values = await call.parts.people.checked(
        groups, email=form["email"].strip(), full_name=form["full_name"]
    )
    _must_be_for_people(*set(values.get("groups", ())).difference(groups_before))
    return values


async def _invitation(call: Call, account: Account) -> Values:
    parts = call.parts
    if account.email and await parts.notices.outbox.add("invitation", account.uid):
        return {"notice": f"{account.name} gets a link by mail, at {account.email}."}
    secret, _ = await parts.invitations.make(account.uid)
    url = f"{parts.url or authentication.origin_of(call.request)}/invite/{secret}"
    return {"invited": account.name, "invitation": url}


async def _names(call: Call, form: Form) -> tuple[str, str]:
    """Return the login name and the full name of somebody who is invited."""
    name, login, machine = form["name"].strip(), form["login"].strip(), call.parts.people.machine
    if login:
        return login, name
    if is_login_name(name) or machine.rules or not name:
        return name, ""
    login = name_stem({"name": ".".join(name.replace(".", " ").split())})
    if await machine.user(login) or await call.parts.accounts.by_name(login):
        raise invalid(f"The login name {login} exists already.", "Fill in the one that you want.")
    return login, name


async def _invite(call: Call, form: Form) -> Values:
    people, role, size_bytes = call.parts.people, _role(form), _quota_bytes(form)
    name, form["full_name"] = await _names(call, form)
    await people.registry.check_name(name)
    leavers = await handover.deleted_with_homes(people.registry, waits=False)
    known = await people.machine.user(name)
    for leaver in leavers if role != "guest" else ():
        if leaver.name == name and not (known and known.uid == leaver.uid):
            text = f"The files of the deleted account {name} are still there."
            raise invalid(text, "Hand them over below, or choose another login name.")
    if known:
        _must_be_for_people(known.uid)
    account = await people.create(name, role, None, await _checked(call, form))
    if account.home and size_bytes:
        await _set_quota(call, account.home, size_bytes)
    return await _invitation(call, account)


async def _change(call: Call, form: Form) -> None:
    account, role = await _account(call), _role(form)
    if role != account.role:
        await _somebody_else(call)
    await call.parts.people.change(
        account, await _checked(call, form, account.groups) | {"role": role}
    )


async def _limit_home(call: Call, form: Form) -> None:
    if (home := (await _account(call)).home) in ("", "/"):
        raise invalid("This person has no home of their own.", "Limit a team folder instead.")
    await _set_quota(call, home, _quota_bytes(form))


async def _reset(call: Call, _form: Form) -> Values:
    if not (account := await _account(call)).enabled:
        raise invalid(f"{account.name} is disabled.", "Enable the account first.")
    return await _invitation(call, account)


async def _drop_factor(call: Call, _form: Form) -> None:
    await call.parts.people.change(await _account(call), dict(NO_SECOND_FACTOR))


async def _disable(call: Call, _form: Form) -> None:
    await call.parts.people.disable((await _somebody_else(call)).uid)


async def _enable(call: Call, _form: Form) -> None:
    await call.parts.people.change(await _account(call), dict(ENABLED))


async def _delete(call: Call, _form: Form) -> Values:
    await call.parts.people.delete((await _somebody_else(call)).uid)
    return {"next": "/admin/people"}


async def _hand_over(call: Call, form: Form) -> Values:
    """The page of one person means that account, and the page of all a deleted one."""
    people = call.parts.people
    if "name" in call.segments:
        account = await _somebody_else(call)
        leavers = [handover.Leaver(account.name, account.uid, account.home)]
    else:
        deleted = await handover.deleted_with_homes(people.registry)
        leavers = [one for one in deleted if one.name == form["leaver"]]
    if not leavers:
        raise invalid("These files are no longer there.", "Look among the team folders.")
    receiver = await people.registry.named(form["to"])
    path = await handover.hand_over(people, leavers[0], receiver, form["group"].strip())
    notices = [f"{receiver.name} has the team folder {path} now."]
    notices += (f"But {one}." for one in await handover.warnings_after_leaving(people.registry))
    return {"notice": " ".join(notices)}


async def _log_out(call: Call, _form: Form) -> None:
    await call.parts.sessions.end_all((await _account(call)).uid, but=call.principal.session)


async def _revoke(call: Call, form: Form) -> None:
    for name in await call.parts.tokens.of((await _account(call)).uid):
        if name[-16:] == form["token"]:
            await call.parts.tokens.documents.remove(name)


# -- team folders


async def team_paths(call: Call) -> dict[int, tuple[str, int]]:
    """Return path and gid of each team folder, by inode."""
    found = [(int(name), gid) async for name, gid in call.parts.teams.each()]
    client, path_of = call.parts.client, call.parts.ancestries.path_of
    paths = [await unless_away(client, inode, partial(path_of, inode), b"") for inode, _ in found]
    return {
        inode: (os.fsdecode(path), gid)
        for (inode, gid), path in zip(found, paths, strict=True)
        if path
    }


async def _teams(call: Call) -> Values:
    accounts, quotas = (
        sorted(await call.parts.accounts.all(), key=lambda one: one.name),
        await _quotas(call),
    )
    teams = [
        {
            "inode": inode,
            "path": path,
            "group": await call.parts.accounts.groups.name_of(gid),
            "members": ", ".join(one.name for one in accounts if gid in (one.gid, *one.groups)),
            "guests": [one.name for one in accounts if gid in one.groups and one.role == "guest"],
            "quota": quotas.get(path),
        }
        for inode, (path, gid) in (await team_paths(call)).items()
    ]
    return {"teams": sorted(teams, key=lambda team: str(team["path"])), "top": TEAMS}


async def _members(call: Call, form: Form) -> list[Account]:
    """Commas separate people. Spaces do so only between login names."""
    members = []
    for entry in re.split(r"[,;\n]", form["members"]):
        names = entry.split()
        are_logins = all([await call.parts.accounts.by_name(name) for name in names])
        if len(names) > 1 and not are_logins:
            await _refuse_full_name(call, entry)
        members += [await call.parts.people.registry.named(name) for name in names]
    return members


async def _refuse_full_name(call: Call, name: str) -> None:
    """Anybody can take any full name, so even a single match may be the wrong person."""
    accounts, words = call.parts.accounts, set(folded(name).split())
    found = [
        one
        for one in await accounts.all()
        if words.issubset(folded(await accounts.full_names.of(one.uid)).split())
    ]
    if found:
        logins = " or ".join(sorted(one.name for one in found))
        text = f"{name.strip()} is a full name, which anybody can take."
        raise invalid(text, f"Write {logins}, if that is whom you mean.")


async def _set_members(call: Call, gid: int, members: list[Account], *, only: bool) -> None:
    people, uids = call.parts.people, [one.uid for one in members]
    if people.machine.rules and (members or only):
        raise invalid("Groups are those of the machine here.", "Use usermod.")
    for account in await people.accounts.all():
        if (account.uid in uids) != (gid in account.groups) and (only or account.uid in uids):
            others = tuple(one for one in account.groups if one != gid)
            await people.change(account, {"groups": others + (gid,) * (account.uid in uids)})


async def _new_group(call: Call, team: str) -> str:
    """Return a name that no group has: the members of that one would be let in."""
    plain = unicodedata.normalize("NFKD", team.lower()).encode("ascii", "ignore").decode()
    stem = re.sub(r"[^a-z0-9]+", "-", plain).lstrip("0123456789-")[:26].rstrip("-") or "team"
    name, number = stem, 1
    while await call.parts.accounts.groups.gid_of(name) is not None:
        name = f"{stem}-{(number := number + 1)}"
    return name


def _must_be_for_people(*numbers: int) -> None:
    if any(number < FIRST_OF_PEOPLE for number in numbers):
        raise invalid("That name belongs to a user or group of the system.", "Choose another one.")


async def _make_team(call: Call, form: Form) -> None:
    name, registry, size_bytes = (
        form["name"].strip(),
        call.parts.people.registry,
        _quota_bytes(form),
    )
    if "/" in name or not name:
        raise invalid("A team folder needs a name without a slash.", "Choose another one.")
    path, members = f"{TEAMS}/{name}", await _members(call, form)
    if await Root(call.parts.client).tree.find_or_none(os.fsencode(path)) is not None:
        raise WebError(409, "exists", f"{path} exists already.", "Choose another name.")
    gid = await registry.gid_for(form["group"].strip() or await _new_group(call, name))
    _must_be_for_people(gid)
    await _set_members(call, gid, members, only=False)
    async for _ in make_team_folder(registry, path, gid):
        pass
    await _set_quota(call, path, size_bytes)


async def _team(call: Call, form: Form) -> tuple[str, int]:
    if (team := (await team_paths(call)).get(number(form, "inode"))) is None:
        raise WebError(404, "not_found", "There is no such team folder.", "It may be deleted.")
    return team


async def _change_members(call: Call, form: Form) -> None:
    await _set_members(call, (await _team(call, form))[1], await _members(call, form), only=True)


async def _limit_team(call: Call, form: Form) -> None:
    await _set_quota(call, (await _team(call, form))[0], _quota_bytes(form))


_OF_EVERYBODY = {
    "invite": Action(_invite, "", gives_access=True),
    "hand-over": Action(_hand_over, "", question="Give all files of {leaver} to {to}?"),
}
_OF_PERSON = {
    "hand-over": Action(_hand_over, "", question="Disable {name}, and give their files to {to}?"),
    "change": Action(_change, "The account is changed.", gives_access=True),
    "quota": Action(_limit_home, "The quota is set."),
    "reset": Action(_reset, "", gives_access=True),
    "factor": Action(_drop_factor, "The second factor is off.", gives_access=True),
    "enable": Action(_enable, "The account is enabled.", gives_access=True),
    "disable": Action(
        _disable, "The account is disabled. Its shares, tokens and keys are suspended."
    ),
    "logout": Action(_log_out, "The browsers are logged out."),
    "revoke": Action(_revoke, "It is revoked.", question="Revoke “{label}” of {name}?"),
    "delete": Action(
        _delete, "", question="Delete the account {name} with its shares? Its files stay."
    ),
}
_OF_TEAMS = {
    "make": Action(
        _make_team,
        "The team folder is made. Its members find it on their start page.",
        gives_access=True,
    ),
    "members": Action(_change_members, "The members are changed.", gives_access=True),
    "quota": Action(_limit_team, "The quota is set."),
}
PAGES = (
    Page("people", "people", _everybody, _OF_EVERYBODY),
    Page("people/{name}", "person", _person, _OF_PERSON),
    Page("teams", "teams", _teams, _OF_TEAMS),
)
