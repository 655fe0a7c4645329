"""Rewinds a folder, for commands and the web gateway. `docs/internals/rewind.md` has the rules.

rewind        the whole procedure
folder        which snapshots a user may use for a folder
nodes         the plan: where each file is, and where it shall be
to_snapshot   makes the plan for a snapshot; `sides` reads the two trees
by_person     makes it for one person's changes; `stories` replays the audit trail
differences   compares one file with its snapshot
checks        takes out of the plan what cannot be done; `inquiry` asks the cluster for that
exposure      takes out what more people could read than before; `readers` compares permissions
cautions      what to warn of: shares, colleagues' work, running programs
applying      changes the names; `contents` restores single files; `failures` explains refusals
summary       what people are told about a plan
activity      counts a folder's changes by the hour
"""
