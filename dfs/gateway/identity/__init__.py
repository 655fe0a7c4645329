"""People as all gateways see them: `management` changes an account together with its S3 keys.

`providers`, `open_id` and `identities` let people log in through OpenID Connect.
"""
