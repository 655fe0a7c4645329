"""The pages about those who share the cluster: their credentials, and the load that they cause."""

from dfs.admin import credentials, top
from dfs.client.shards.isolation import note_missed
from dfs.gateway.web.admin.frame import Action, Page, Root, Values
from dfs.gateway.web.call import Call
from dfs.gateway.web.pages import Form

SAMPLE_S = 1.0
BARS_MAX = 10


async def _credentials(call: Call) -> Values:
    found = await credentials.listed(Root(call.parts.client), note_missed)
    found.sort(key=lambda one: not one.record.is_active)
    return {"credentials": found, "limits_text": credentials.limits_text}


async def _revoke(call: Call, form: Form) -> None:
    await credentials.revoke(Root(call.parts.client), form["name"])


async def _load(call: Call) -> Values:
    client = call.parts.client
    paths = await credentials.volume_paths(Root(client))
    earlier = await top.take_sample(client)
    await call.parts.env.clock.sleep(SAMPLE_S)
    later = await top.take_sample(client)
    return {
        "by_requests": top.between(earlier, later, paths),
        "by_bytes": top.between(earlier, later, paths, by_bytes=True),
        "most": BARS_MAX,
        "is_live": "live" in call.request.query,
    }


_REVOKE = "Revoke the credential {name} for good? Its clients lose what they have not synced."
PAGES = (
    Page(
        "credentials",
        "credentials",
        _credentials,
        {"revoke": Action(_revoke, "No server accepts the credential any more.", question=_REVOKE)},
    ),
    Page("load", "load", _load, {}),
)
