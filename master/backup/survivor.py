"""The checks, the question and the report of `dfs master recover`. `refounding` does the work.

The command must not be used while another master of the group is alive. That master could continue
the old group, or have a newer state. So all the others are dialled first.
"""

from contextlib import closing

from dfs.config import Master
from dfs.errors import Code, Failure
from dfs.runtime import Env
from master.backup.opening import verified_state
from master.backup.refounding import Founded
from master.raft.membership import stored_members
from master.store import Store

QUESTION = (
    "Master {id} becomes a cluster of its own. What the other masters had committed without it is "
    "lost for ever, and they can never come back with what they have. Go on?"
)


async def check_alone(env: Env, config: Master) -> None:
    """Lock the data directory. Raises Failure(CONFIG) when another master can be reached."""
    for id, address in _others(env, config):
        if await _answers(env, config, address):
            text = (
                f"master {id} at {address} is alive. If a majority can be started, start it: "
                "nothing is lost then. Otherwise stop that master, and recover the one of them "
                "that has applied most (`dfs status`)"
            )
            raise Failure(Code.CONFIG, text)


def _others(env: Env, config: Master) -> list[tuple[int, str]]:
    path = verified_state(env, config)
    with closing(Store.open(env, path, config.raft)) as store:
        members = [m for m in stored_members(store) if m.present and m.id != config.id]
        return [(member.id, member.address) for member in members]


async def _answers(env: Env, config: Master, address: str) -> bool:
    """Whether the address accepts a connection. A process that is only suspended does, too."""
    with env.clock.move_on_after(config.rpc.connect_timeout_s):
        try:
            (await env.network.connect(address)).close()
        except OSError:
            return False  # refused, or unreachable
        return True
    return False


def report(config_path: str, founded: Founded) -> str:
    """Return the text that reports the result and the next steps."""
    return (
        f"refounded with the state at {founded.applied} and {founded.entries} entries of the "
        f"log beyond it: {founded.inodes} inodes, {founded.chunks} chunks\n"
        f"the old state is kept as {founded.replaced}\n"
        "next:\n"
        f"  dfs master run --config {config_path}   start it; the chunkservers come by themselves\n"
        "  dfs meta recovered                    see what they have, then end the recovery\n"
        "  dfs master add ID ADDRESS             more masters, each on an empty data directory"
    )
