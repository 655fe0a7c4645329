"""Applies a link's terms to its requests: rates, the count of downloads, and caching.

A download is an answer with bytes of a file or a zip. Without a limit, only one from the first byte
counts. With a limit every range counts, unless the same visitor has just begun that file.
"""

import hmac

from msgspec.structs import replace

from dfs.gateway.accounts.link_terms import ExhaustedError, Terms
from dfs.gateway.accounts.shares import Share
from dfs.gateway.common.rates import Limit
from dfs.gateway.common.rights import Node
from dfs.gateway.web.api import content
from dfs.gateway.web.call import Call
from dfs.net.http.caching import shared_for
from dfs.net.http.connection import Response

VISIT_BYTES = 12


async def admit(call: Call, link: Share, terms: Terms) -> None:
    """Hold a request to the rates of the link and of its maker. Raises RateLimitError.

    The maker's links have buckets of their own, so that strangers cannot lock the maker out.
    """
    limiter = call.parts.rate_limiter
    of_maker = await limiter.limits_of(link.maker)
    limits = [one._replace(subject="its sender's links") for one in of_maker]
    await limiter.admit([Limit("this link", link.id, terms.rates), *limits], call.pace)


async def send(call: Call, link: Share, terms: Terms, node: Node) -> Response:
    """Return the answer with a file or a zip, and count it. Raises ExhaustedError."""
    may_resume = "range" in call.request.headers and call.request.method == "GET"
    if terms.is_exhausted and (node.is_folder or not may_resume):
        raise ExhaustedError
    response = await content.send(call, node)
    if call.request.method == "HEAD" or response.status == 304:
        return response
    try:
        await _count(call, link, terms, node, response)
    except BaseException:
        if response.pieces is not None:
            await response.pieces.aclose()
        raise
    return response


async def _count(call: Call, link: Share, terms: Terms, node: Node, response: Response) -> None:
    counts = call.parts.shares.terms
    is_from_start = response.headers.get("Content-Range", "bytes 0-").startswith("bytes 0-")
    if terms.max_downloads:
        # Keyed with the token, so that the stored hash reveals no address.
        visitor = f"{call.request.address} {node.inode} {response.headers.get('ETag')}"
        visit = hmac.digest(call.segments["token"].encode(), visitor.encode(), "sha256")
        await counts.reserve(link.id, visit[:VISIT_BYTES].hex(), is_partial=not is_from_start)
    elif is_from_start:
        counts.count(link.id)


async def within_cache_limit(call: Call, terms: Terms) -> Terms:
    """Return the terms with no more time in caches than the operator allows."""
    limit_s = await call.parts.cache_limits.seconds() if terms.cache_s else None
    return terms if limit_s is None else replace(terms, cache_s=min(terms.cache_s, limit_s))


def allow_caching(call: Call, link: Share, terms: Terms, response: Response) -> Response:
    """Let shared caches keep the answer if the link's terms say so, but not beyond its end."""
    if terms.cache_s and not terms.has_limit and not link.password:
        now_ns = call.parts.env.clock.wall_ns()
        left_s = (link.expires_ns - now_ns) // 10**9 if link.expires_ns else terms.cache_s
        response.headers["Cache-Control"] = shared_for(min(terms.cache_s, left_s))
    return response
