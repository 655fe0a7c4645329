"""Log messages that a gateway writes only once. Otherwise every request would repeat them."""

import logging

from dfs.gateway.s3.auth.authorization import Policy
from dfs.gateway.s3.auth.policy.operators import asks_for
from dfs.net.http.connection import Request
from dfs.net.http.proxies import FORWARDED_FOR, FORWARDED_PROTO

log = logging.getLogger(__name__)

_OF_CONNECTIONS = frozenset({"aws:sourceip", "aws:securetransport", "s3:tlsversion"})


class PolicyWarnings:
    """The messages of one gateway. `name` is that of its process."""

    def __init__(self, name: str) -> None:
        self._name = name
        self._has_met_strange_proxy = False

    def policy_judges(self, request: Request, policy: Policy, bucket: str) -> None:
        """Warn if a policy judges an untrusted proxy in place of its client."""
        if self._has_met_strange_proxy or request.is_forwarded:
            return
        header = next((n for n in (FORWARDED_FOR, FORWARDED_PROTO) if n in request.headers), "")
        if header and asks_for(policy, _OF_CONNECTIONS):
            self._has_met_strange_proxy = True
            log.warning(
                "%s: the policy of bucket %s judges addresses or TLS, and a request from %s has the"
                " header %s, which does not count: no trusted proxy is there. If it is your"
                " balancer, the policy judges the balancer and not its clients: start gateways with"
                " --trusted-proxy %s",
                self._name,
                bucket,
                request.address,
                header,
                request.address,
            )
