"""Keys that a key management service has wrapped: the transit engine of Vault or OpenBao.

dfs encrypts data itself. The service encrypts ("wraps") only the keys, with a *transit key* that
never leaves it. docs/internals/key-management.md has the rules K1 to K6.

    settings   the file `kms.toml`
    transit    requests to the service
    wrapped    the stored form of a key
    cache      unwrapped keys in a server's memory
"""
