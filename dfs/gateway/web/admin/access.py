"""The page that says who may do what to a path, and lists what is open to everybody."""

import os

from dfs.errors import Failure
from dfs.gateway.identity.access.questions import Action, Opening
from dfs.gateway.web.access import Access
from dfs.gateway.web.admin.frame import Page, Values
from dfs.gateway.web.call import Call
from dfs.gateway.web.pages import Form

SHOWN, LOOK_S = 500, 10.0
_ACTIONS = {action.value: action.value.title() for action in Action}


async def _values(call: Call) -> Values:
    asked, access = Form(call.request.query), Access(call.parts)
    values: Values = {"asked": asked, "actions": _ACTIONS}
    if asked["public"]:
        return values | await _public(call, access)
    if asked["who"] and asked["action"] in _ACTIONS:
        path, action = os.fsencode(asked["path"].strip()), Action(asked["action"])
        try:
            values["verdicts"] = await access.verdicts(
                asked["who"].strip(), action, path, address=asked["address"].strip()
            )
        except Failure as failure:
            values["failure"] = failure.message
    return values


async def _public(call: Call, access: Access) -> Values:
    openings = list[Opening]()
    with call.parts.env.clock.move_on_after(LOOK_S):
        async for opening in access.openings():
            openings += [opening] if opening else []
            if len(openings) == SHOWN:
                break
        else:
            return {"openings": openings}
    return {"openings": openings, "has_more": True}


PAGES = (Page("access", "access", _values, {}),)
