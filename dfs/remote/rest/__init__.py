"""A client of the web gateway's REST API. It needs a URL and a token, and no cluster key.

It runs on every operating system, and must not import `dfs.client` or `dfs.runtime`.
"""

from dfs.remote.rest.client import Download, RestClient

__all__ = ["Download", "RestClient"]
