"""Who uses the web gateway: accounts, tokens, sessions and shares, as documents in the cluster."""
