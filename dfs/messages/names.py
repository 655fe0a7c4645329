"""From an inode to its names. Wire ids 330 to 334. `master.state.files.name_index` stores them."""

from dfs.net.rpc.codec import Message


class GetNames(Message, tag=330):
    """Which names lead to the inode? Answers `Names`.

    The first request has the index made. Until that is whole, requests are refused as OVERLOADED.
    `lost` asks for the names in the trash instead.
    """

    inode: int
    lost: bool = False


class Names(Message, tag=331):
    """Directory and name of each, as they are committed; only some of very many."""

    names: tuple[tuple[int, bytes], ...]
