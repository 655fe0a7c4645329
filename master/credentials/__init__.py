"""Credentials at masters: who is admitted, tokens for chunks, revocation, and load.

A *limited* connection is one made with a credential. `master.access` has the other rules.
- T1. The state has only a shared key and a public key, so a dump opens nothing. The peer is a
  client, whatever it claims. Sessions belong to their credential.
- T2. A request that the role's table does not list is refused (`dfs.messages.roles`).
- T3. A chunkserver serves a credential only under a lease of six seconds from the leader.
- T4. A revocation is committed first, and answered when all those leases have expired. A recovery
  suspends all credentials.
- T10. Each request for a chunk needs a token (`dfs.rules.chunk.tokens`).
- T11. No write token outlives a snapshot or clone of its chunk, or ten minutes. Read tokens do not
  expire, since their holder could have read the chunk before.
"""
