"""The leader's checks of clients that have a volume's credential (`docs/internals/volumes.md`).

- `service` passes each of their requests through its rule, and refuses those without one.
- `fields` classifies and bounds every field of these requests.
- `scope` says which inodes a credential reaches.
- `rows`, `changes`, `holdings` and `history` have the rules.
- `space` stops volumes that would displace history, and `stalls` sessions that hold others up.
- `volumes` answers administrators.

`master.state.confinement` checks operations again when they are applied.
"""
