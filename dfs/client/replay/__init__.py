"""How a mount goes on after its session has ended (`docs/internals/replay.md`).

`journal` records what the mount has answered and not committed. `recovery` takes it from there:
`repetition` applies the entries in a new session, and `rescue` saves those that conflict.
`unmade_names` keeps programs from removing the names that others have got in their place.
"""
