"""What a request may cost the masters."""

from pathlib import Path

import pytest

from dfs.client.masters.sessions import Sessions
from dfs.files import user_files
from dfs.gateway.s3.store.files import Files
from dfs.messages.metadata import Numbered
from tests.gateway.s3.simulated import Program, run


def test_a_new_object_beside_those_of_others_takes_one_commit(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    sent = list[int]()

    async def counted(session: Sessions, operations: tuple[Numbered, ...]) -> None:
        sent.append(len(operations))
        await submit(session, operations)

    submit = Sessions.submit_done
    monkeypatch.setattr(Sessions, "submit_done", counted)

    async def scenario(one: Program, two: Program) -> None:
        await one.good("PUT", "/of-one")
        await two.good("PUT", "/of-two")
        sent.clear()
        await two.good("PUT", "/new")
        assert len(sent) == 1

    run(tmp_path, scenario)


def test_unfinished_uploads_are_not_read_again_for_each_page(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def scenario(one: Program, _: Program) -> None:
        for number in range(5):
            await one.good("POST", f"/{number}/k?uploads")
            await one.good("PUT", f"/{number}/x")
        page = "?delimiter=/&max-keys=2"
        await one.good("GET", page)
        read = list[int]()

        async def counted(files: Files, inode: int) -> bytes:
            read.append(inode)
            return await read_all(files, inode)

        read_all = Files.read_all
        monkeypatch.setattr(user_files.Files, "read_all", counted)
        assert b"<Prefix>3/</Prefix>" in await one.good("GET", f"{page}&marker=1/")
        assert not read

    run(tmp_path, scenario)
