"""The cursor between two pages of an exact search. Pure.

Format: `s1.INODE.COMPLETE.TOPS.CHECK`, all in hex. `s1` is magic and version. INODE is the last
hit that the person has got. TOPS is a digest of the folders and volumes that were searched. CHECK
is a digest of the query and of the other fields.

It has nothing that the person does not know, and gives no right. So it needs no secret and no
state, and any gateway continues it.
"""

import errno
import hashlib
import re
from collections.abc import Iterable
from dataclasses import astuple, replace
from typing import NamedTuple

from dfs.errors import Code
from dfs.rules.search_query import Condition, QueryError, SearchQuery

_FORMAT = re.compile(r"s1\.([0-7]?[0-9a-f]{1,15})\.([01])\.([0-9a-f]{12})\.[0-9a-f]{12}")
_BEGIN_AGAIN = "begin again without a cursor"


class Cursor(NamedTuple):
    """`is_complete`: no earlier page came from an index that was behind."""

    after: int = 0
    is_complete: bool = True
    tops: str = ""

    @classmethod
    def parse(cls, text: str, query: SearchQuery) -> Cursor:
        """Raises QueryError."""
        found = _FORMAT.fullmatch(text)
        if found is None:
            raise QueryError("that is no cursor of a search", "pass the last page's, unchanged")
        cursor = cls(int(found[1], 16), found[2] == "1", found[3])
        if cursor.text(query) != text:
            cause = "the cursor is damaged, or belongs to another query"
            raise QueryError(cause, f"repeat the same words and filters, or {_BEGIN_AGAIN}")
        return cursor

    def text(self, query: SearchQuery) -> str:
        fields = f"s1.{self.after:x}.{self.is_complete:d}.{self.tops}"
        conditions = [sorted(map(Condition.text, some)) for some in (query.tags, query.metadata)]
        others = astuple(replace(query, tags=(), metadata=()))
        return f"{fields}.{_digest((fields, conditions, others))}"

    def below(self, tops: Iterable[int]) -> Cursor:
        """Bind it to these inodes. Raises QueryError if it is bound to others.

        The files of a volume that has moved have new inodes, so pages would repeat or skip them.
        """
        digest = _digest(sorted(tops))
        if self.tops not in ("", digest):
            cause = "the folder, shares or volumes to search have changed since the first page"
            raise QueryError(cause, _BEGIN_AGAIN, code=Code.STALE_VERSION, errno=errno.ESTALE)
        return self._replace(tops=digest)


def _digest(value: object) -> str:
    return hashlib.blake2b(ascii(value).encode(), digest_size=6).hexdigest()
