"""Sessions, tokens and shares that nobody ends are removed once they cannot be used again."""

from pathlib import Path

from dfs.client import snapshots
from dfs.files.documents import Documents
from dfs.gateway.accounts.tokens import Token, digest_of
from dfs.gateway.web.admin.charts import Samples
from dfs.gateway.web.process import jobs_of
from tests.gateway.web.site import ANN, BOB, Site, on_site
from tests.simulation.cluster import Knobs
from tests.support.short_waits import advance_wall_time
from tests.support.sim_snapshots import take
from tests.support.web_uploads import begin

DAY_S, DAY_NS = 86_400, 86_400 * 10**9


async def sweep(site: Site, *, after_s: float = DAY_S / 4) -> None:
    """Each call is a new gateway's job, so the turn of the last one must be over."""
    await advance_wall_time(site.scene.clock, after_s)
    (job,) = (one for one in jobs_of(site.gateways[0].parts) if one.name == "expired-records")
    await job._pass()
    assert not job.problem


async def stored(site: Site, folder: str) -> list[str]:
    return await Documents(site.mount.shared.env, site.mount, object, folder).names()


def test_ended_sessions_go_at_once_and_expired_tokens_and_links_a_month_later(
    tmp_path: Path,
) -> None:
    async def work(site: Site) -> None:
        parts, ann = site.gateways[0].parts, await site.user(ANN)
        file = await site.put(ANN, "/ann/a")
        await ann.good("POST", f"files/{file}/share", {"link": True})
        (lasting,) = await parts.shares.all()
        await ann.good("POST", f"files/{file}/share", {"users": ["bob"]})
        (expiring,) = await parts.shares.received(BOB)
        expires_ns = parts.env.clock.wall_ns() + 10 * DAY_NS
        await parts.shares.set(expiring.id, expires_ns=expires_ns)
        secret = await parts.tokens.create(Token(BOB.uid, expires_ns=expires_ns))
        await parts.tokens.create(Token(BOB.uid, parent=digest_of(secret)))
        await parts.sessions.begin(BOB.uid, "a browser", "127.0.0.1")

        async def counts() -> list[int]:
            kinds = "sessions", "tokens", "shares", "share-lists"
            return [len(await stored(site, kind)) for kind in kinds]

        await sweep(site, after_s=29 * DAY_S)
        assert await counts() == [1, 3, 2, 2]
        await sweep(site, after_s=2 * DAY_S)
        assert await counts() == [0, 3, 2, 2]
        await sweep(site, after_s=10 * DAY_S)
        await sweep(site)  # a token may have been read before the one that made it
        assert await counts() == [0, 1, 1, 1]
        assert await parts.shares.given(ANN.uid) == [lasting]

    on_site(tmp_path, work, knobs=Knobs(clock_doubt_s=0.0))


def test_nothing_is_lost_if_all_clocks_jump_forward_and_come_back(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        parts, ann, clock = site.gateways[0].parts, await site.user(ANN), site.scene.clock
        file = await site.put(ANN, "/ann/a")
        await ann.good("POST", f"files/{file}/share", {"users": ["bob"]})
        (share,) = await parts.shares.all()
        expires_ns = parts.env.clock.wall_ns() + 10 * DAY_NS
        await parts.shares.set(share.id, expires_ns=expires_ns)
        secret = await parts.tokens.create(Token(BOB.uid, expires_ns=expires_ns))
        await begin(ann, await site.folder(ANN, "/ann/new"), size=10)
        await Samples(parts).take()
        (day,) = await stored(site, "samples")

        await sweep(site, after_s=365 * DAY_S)
        await parts.shares.tidy(ANN.uid)  # as before each new share
        await parts.uploads.expire()
        await Samples(parts).take()
        assert await parts.tokens.find(secret) is None

        await advance_wall_time(clock, -365 * DAY_S)
        assert await parts.tokens.find(secret) is not None
        assert [one.id for one in await parts.shares.received(BOB)] == [share.id]
        assert len(await stored(site, "web-uploads")) == 1
        assert day in await stored(site, "samples")

    on_site(tmp_path, work)


def test_a_share_ends_when_nothing_can_bring_its_file_back(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        parts, ann = site.gateways[0].parts, await site.user(ANN)
        file = await site.put(ANN, "/ann/a")
        await ann.good("POST", f"files/{file}/share", {"users": ["bob"]})
        await ann.good("POST", f"files/{file}/comments", {"text": "Read this."})
        (share,) = await parts.shares.all()
        began_ns = await parts.shares.began_ns(share)

        async def left_after_sweeps() -> int:
            for _ in range(2):
                await sweep(site)
                await parts.comments.tidy()
            return len(await stored(site, "shares"))

        await ann.good("DELETE", "content/ann/a")
        assert await left_after_sweeps() == 1  # the trash has the file
        await take(site.mount, b"kept")
        await ann.good("DELETE", "trash")
        await site.scene.clock.sleep(30)
        assert await left_after_sweeps() == 1  # an older snapshot may have it
        (share,) = await parts.shares.all()
        assert (share.has_name, await parts.shares.began_ns(share)) == (False, began_ns)

        for snapshot in (await snapshots.listed(site.mount)).snapshots:
            await snapshots.remove(site.mount, snapshot)
        assert await left_after_sweeps() == 0
        assert await stored(site, "share-lists") == await stored(site, "anchor-lists") == []

    on_site(tmp_path, work)


def test_a_gateway_whose_clock_is_far_ahead_removes_nothing(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        parts, ann = site.gateways[1].parts, await site.user(ANN)
        file = await site.put(ANN, "/ann/a")
        await ann.good("POST", f"files/{file}/share", {"users": ["bob"]})
        (share,) = await parts.shares.all()
        expires_ns = parts.env.clock.wall_ns() + 90 * DAY_NS
        await parts.shares.set(share.id, expires_ns=expires_ns)
        await parts.tokens.create(Token(BOB.uid, expires_ns=expires_ns))
        await parts.sessions.begin(BOB.uid, "a browser", "127.0.0.1")

        site.scene.cluster.world.jump_wall("web-1", 365 * DAY_S)
        await sweep(site, after_s=10)
        kinds = "sessions", "tokens", "shares"
        assert [len(await stored(site, kind)) for kind in kinds] == [1, 2, 1]

    on_site(tmp_path, work)
