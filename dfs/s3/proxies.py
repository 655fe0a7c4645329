"""The older place of `dfs.http.proxies`, for programs that import it from here."""

from dfs.http.proxies import FORWARDED_FOR as FORWARDED_FOR
from dfs.http.proxies import FORWARDED_PROTO as FORWARDED_PROTO
from dfs.http.proxies import SIGNATURE as SIGNATURE
from dfs.http.proxies import UNKNOWN as UNKNOWN
from dfs.http.proxies import Arrival as Arrival
from dfs.http.proxies import Network as Network
from dfs.http.proxies import Proxies as Proxies
from dfs.http.proxies import address_of as address_of
