"""Turning the audit trail on, and reading it."""

from dfs.client import Client
from dfs.files.audit import reading
from dfs.files.audit.records import Record
from dfs.messages.audit import AuditSettings


async def records(client: Client, **asked: object) -> list[Record]:
    question = reading.Question(**asked)
    found = [one async for page in reading.oldest_first(client, question) for one in page]
    assert found[::-1] == [
        one async for page in reading.newest_first(client, question) for one in page
    ]
    return found


async def turn_on(client: Client, **how: object) -> None:
    await client.cluster_call(AuditSettings(True, **how), may_last=True)
    await client.shared.env.clock.sleep(2)
