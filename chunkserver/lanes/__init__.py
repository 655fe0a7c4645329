"""Lanes in the chunkserver: threads answer the reads that Python has granted.

A grant has two halves: `sources` decides what can be read, and `service` who may read it. `engine`
is their interface to the threads.

Python grants a read that it has just answered from the page cache, in the same step of the event
loop. A thread takes only a `ReadChunks` with one read of at most 1 MiB. It leaves to Python
whatever is not cached, lies on another server, or is malformed, refused or damaged.

Rules:
- G1. A file is published only while it serves, has no known damage, and nobody has its turn. A
  request must name the source's version or recipe.
- G2. A turn, a write, closing the file and new damage all revoke it, through `ChunkQueues.on_work`.
- G3. A thread reads into a private buffer, and only then checks that its sources and permit are
  still valid. So it cannot use sendfile or mmap. It holds no lock or source while it sends.
- G4. A part of a block is sent only after the whole block is verified, and an item after it is
  verified against its pack's index. That is repeated each time: the pages may have been read again.
- G5. A disk that is stuck or has failed has no sources.
- G6. A pack expires with its place. A withdrawn key or a new registration revokes all packs and
  recipes. Keys and buffers are wiped.
- G7. A permit belongs to one connection, and ends when the keys of tokens change.
- G8. Permits count only during the credential's lease, and while its bytes are not limited.
- G9. Threads, descriptors and memory are bounded.
- G10. A lane's reads count like Python's, or the most used chunks would be closed and packed.
"""
