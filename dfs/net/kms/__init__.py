"""Keys that a key management service has wrapped: the transit engine of Vault or OpenBao.

dfs encrypts data itself. The service encrypts ("wraps") only the keys, with a *transit key* that
never leaves it.

    settings   the file `kms.toml`
    transit    requests to the service
    wrapped    the stored form of a key
    cache      unwrapped keys in a server's memory

Rules:
- K1. Only wrapped keys are stored, each after a test of unwrapping it. A data key is durable before
  its id names it, and is never removed.
- K2. Rotation rewraps keys and rewrites no data. dfs never trims old versions of a transit key.
- K3. A key is unwrapped every `refresh_s`. It leaves the memory `keep_s` after the last success,
  with all that it has decrypted. So a short outage stops no read, and a revocation takes effect.
- K4. A missing key is no damage, and nothing falls back to another key. A mirror waits for it.
- K5. A key id works only in the buckets for which it was added, and these refuse requests without
  one. Using a transit key never creates it, so a mistyped id fails.
- K6. No error quotes the service's answer or the token. Plain HTTP is only for loopback.

Objects do not each have a wrapped key, as they do at Amazon: every read would wait for the service,
and the keys in snapshots could not be rewrapped.
"""
