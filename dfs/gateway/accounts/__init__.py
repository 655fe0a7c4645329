"""The gateways' accounts, groups, logins, tokens and shares, as documents in the cluster."""
