"""Requests of operators about quotas. Wire ids 77 to 79."""

from dfs.net.rpc.codec import Message


class GetQuotas(Message, tag=77):
    """Answers `Quotas`: the quotas of directories with an inode number above `after`."""

    after: int = 0


class QuotaStatus(Message, tag=78):
    """One directory's quota, and what the directory and everything below it use.

    A limit of 0 is none.
    """

    inode: int
    path: bytes
    files_max: int
    bytes_max: int
    files_used: int
    bytes_used: int
    state: int  # an `operations.QuotaState`


class Quotas(Message, tag=79):
    """A page of quotas, ordered by inode. `ends` marks the last page."""

    quotas: tuple[QuotaStatus, ...]
    ends: bool
