"""A simulated site with an S3 gateway, a key for each person, and a bucket of Ann's."""

from contextlib import suppress
from functools import wraps
from inspect import Parameter, signature

from dfs.client.trash import TrashCan
from dfs.client.tree import Tree
from dfs.errors import Failure
from dfs.gateway.common.election import Holder as TurnHolder
from dfs.gateway.s3.gateway import Gateway
from dfs.gateway.s3.store.documents import Documents
from dfs.gateway.s3.store.expiry import Expiry
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import Rename, SetAttributes
from tests.access.world import KEPT_AFTER_S, Stranger
from tests.gateway.web.site import ANN, BOB, EVE, Site, on_site
from tests.support.s3_keys import OK, new_key, policy_of, statement

VERSIONED = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
READING = ["s3:GetObject", "s3:ListBucket"]
WRITING = [*READING, "s3:PutObject", "s3:DeleteObject"]


class Rig:
    def __init__(self, site: Site) -> None:
        self.site, self.client = site, site.mount
        self.s3 = Gateway(self.client.env, self.client)
        self.buckets, self.stranger = self.s3.parts.buckets, Stranger(self.s3)

    async def begin(self):
        self.ann, self.bob, self.eve = [await new_key(self.s3, one.uid) for one in (ANN, BOB, EVE)]
        await self.do("PUT", "/box")

    async def do(self, *request):
        """A request of Ann's, which has to work."""
        answer = await self.ann.ask(*request)
        assert answer.status < 300, (request, answer.body)
        return answer

    async def allow(self, actions, who="*", bucket="box"):
        allowed = statement(actions, bucket, f"{bucket}/*", Principal={"AWS": str(who)})
        policy = policy_of(allowed).encode()
        assert await self.ann.tries("PUT", f"/{bucket}?policy", policy) == OK

    async def add(self, path, name="added"):
        await self.buckets.adopt(name, int(await self.site.folder(ANN, path)), ANN.uid)

    async def age(self):
        """Wait until the trash would keep the present files."""
        await self.site.scene.clock.sleep(KEPT_AFTER_S)

    async def expire(self, day_s=86_400):
        holders = Documents(self.client.env, self.client, TurnHolder, "state")
        await Expiry(self.s3.parts, holders, day_s).pass_once()

    async def find(self, path):
        return await Tree(self.client, ROOT).find(path.encode())

    async def chmod(self, path, mode):
        await self.client.perform(SetAttributes((await self.find(path)).inode, ROOT, mode=mode))

    async def move(self, old, new):
        old, new = [await Tree(self.client, ROOT).place(one.encode()) for one in (old, new)]
        await self.client.perform(Rename(old.parent, old.name, new.parent, new.name, 0, ROOT))

    async def reaches(self, account, path):
        with suppress(Failure):
            return bool(await Tree(self.client, account.credentials).find(path.encode()))
        return False

    async def in_trash(self, uid, path):
        with suppress(Failure):
            return len(await TrashCan(self.client, Credentials(uid, uid)).versions(path.encode()))
        return 0


def simulated(test):
    """Makes a test of a coroutine function, whose first parameter is a `Rig`."""

    @wraps(test)
    def run(tmp_path, **arguments):
        async def work(site):
            rig = Rig(site)
            await rig.begin()
            await test(rig, **arguments)

        on_site(tmp_path, work, chunkservers=1)

    _, *others = signature(test).parameters.values()
    first = Parameter("tmp_path", Parameter.POSITIONAL_OR_KEYWORD)
    run.__signature__ = signature(test).replace(parameters=[first, *others])
    del run.__wrapped__
    return run
