"""A chunkserver's part in packs. `dfs.rules.chunk` has the formats; `master.packs` gives orders.

- `stored` reads and writes the bodies and pieces on this server's disks.
- `storage` has its keys and its outside buckets; `bucket` talks to one of those.
- `access` reads and writes bodies wherever they are, and decodes what is missing.
- `reader` turns recipes into verified bytes, with a `cache`.
- `stored_ranges` reads segments for clients that decompress them.
- `sources`, `packing`, `rewriting` and `verifying` are the jobs.
- `labels` tells a recovering leader what is stored.
- `busy` finds the chunks that are in constant use.
- `service` puts these together, and answers clients and the leader.
"""
