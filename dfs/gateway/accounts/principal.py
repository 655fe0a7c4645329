"""The authenticated sender of a request."""

from dataclasses import dataclass

from dfs.gateway.accounts.accounts import Account


@dataclass(frozen=True, slots=True)
class Principal:
    """An account, and what its token or session allows.

    `top` is the directory to which a token is limited; 0 for none. `session` names the session of
    a browser; "" for a token. `ends_ns` is when a token ends; 0 for never. `token` names the
    token's document; "" for a browser. A device makes no tokens and shares, which would outlive it.
    """

    account: Account
    may_change: bool = True
    top: int = 0
    session: str = ""
    ends_ns: int = 0
    token: str = ""
    is_device: bool = False
    token_name: str = ""  # as its owner has called it
