"""Search in names, contents and tags (`docs/use/search.md`).

The search `process` follows the feed (`indexer`), keeps an `engine` up to date, and proposes hits
(`service`). Whoever asks it checks each hit with the person's rights (`finding`, `exact`).
"""
