"""The limits and the caching of a link, as REST takes and checks them."""

from typing import Annotated

from msgspec import UNSET, Meta, Struct, UnsetType
from msgspec.structs import replace

from dfs.gateway.accounts.link_terms import Terms
from dfs.gateway.accounts.shares import Share
from dfs.gateway.common.rates import BYTES_PER_S_MIN, LIMIT_MAX
from dfs.gateway.web.errors import invalid
from dfs.net.http.caching import CACHE_MAX_S, CACHE_MIN_S

Count = Annotated[int, Meta(ge=1, le=LIMIT_MAX)]


class LinkOptions(Struct, kw_only=True):
    """What is left out stays as it is, and null removes it."""

    max_downloads: Count | UnsetType | None = UNSET
    requests_per_s: Count | UnsetType | None = UNSET
    bytes_per_s: Annotated[int, Meta(ge=BYTES_PER_S_MIN, le=LIMIT_MAX)] | UnsetType | None = UNSET
    cache_s: Annotated[int, Meta(ge=CACHE_MIN_S, le=CACHE_MAX_S)] | UnsetType | None = UNSET


def changes_of(link: Share, old: Terms, wanted: LinkOptions) -> dict[str, int]:
    """Return the fields of the terms that have to change. `link` has its new password already.

    A new password or limit ends the caching. Raises 400.
    """
    values = {name: getattr(wanted, name) for name in LinkOptions.__struct_fields__}
    given = {name: value or 0 for name, value in values.items() if value is not UNSET}
    new = replace(old, **given)
    if new != old and not link.digest:
        raise invalid("Only links have limits, or are cached.", "Leave that out.")
    if link.permission == "upload" and (new.max_downloads or new.cache_s):
        raise invalid("A link that takes uploads has no downloads.", "Use `max_files`.")
    if new.has_limit or link.password:
        if given.get("cache_s"):
            text = "A link with a password or a limit cannot be cached."
            raise invalid(text, "Remove those, or leave out the time for caches.")
        given["cache_s"] = 0
    return {name: value for name, value in given.items() if value != getattr(old, name)}
