"""The leader's part in packs: it decides what is packed, where it goes, and when it is rewritten.

`master.state.packs.pack_rows` has the rows, and `chunkserver.packs` does the work.

- `classes` defines storage classes, and `service` answers operators and connects the parts.
- `layouts` chooses codes and servers, without I/O; `placing` applies that to the live servers.
- `jobs` gives new bodies their places, and commits them.
- `packer` packs and unpacks chunks; `similar` finds what they can share.
- `costs` says when that pays.
- `upkeep` walks through the packs, and has them rewritten; `rebuilding` replaces lost pieces.
- `following` and `idleness` change the classes of chunks and files.
- `erasure` frees truncated and overwritten data; `chunk_uses` finds the users of chunks.
- `readability` judges whether packs can be read, and `read_checks` tries the suspect ones.
- `census` counts what each class holds, and `walks` paces the walks.
- `search` finds what a recovered state lacks, with `inventory` and `adoption`.
- `objects` deletes bodies from outside buckets.
"""
