"""The leader's checks of clients that have a volume's credential.

- `service` passes each of their requests through its rule, and refuses those without one.
- `fields` classifies and bounds every field of these requests.
- `scope` says which inodes a credential reaches.
- `rows`, `changes`, `holdings` and `history` have the rules.
- `space` stops volumes that would displace history, and `stalls` sessions that hold others up.
- `volumes` answers administrators.

`master.state.volumes.confinement` checks operations again when they are applied.

Rules, beside those in `master.credentials`:
- T2. Every request has a rule, and each of its fields a kind and bounds.
- T5. An inode's tag decides its volume, never a path. A foreign inode gives ENOENT before any
  recall, and is dropped from reports of leases, locks and open files.
- T6. Snapshots and the trash are judged by the tag of their time, from the volume's creation on.
  Nothing is cloned into a volume.
- T7. No hard link crosses a volume's border, and a volume keeps its quota.
- T8. The client maps users before it answers, and the leader only verifies that. A violation in an
  answered change ends the session.
- T9. For a credential without root, the leader checks what otherwise only the kernel checks, and
  the path to an inode.
- T12. Reserved inode numbers and handles belong to one session, and serve once. An overlay borrows
  only from the chunk that it replaces, and from that chunk's bases.
- T13. A session that owes a recall, a pause or a report for 60 seconds is ended.
- T14. Leases, locks, reservations and history are bounded.
"""
