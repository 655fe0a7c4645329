"""Rewinds a folder, for commands and the web gateway.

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

Rules:
- R1. A snapshot is taken before the first change. What is removed or replaced also goes to the
  trash, for the full time.
- R2. A name is removed or replaced only while it leads to the planned file. A file that is in the
  way gets a visible name.
- R3. The user must be able to read a file in the snapshot, and to change it now. A directory that
  is closed on either side is not entered. A share reaches no snapshot from before it began.
- R4. Hidden names are never compared, or ended shares and deleted accounts would return.
- R5. Old contents never replace another file, whose links would then show them.
- R6. No file is copied that an erasure has selected.
- R7. Nothing changes if an affected file is open for writing, or PostgreSQL's pid file is there.
- R8. An existing file's permissions are changed only as the user. Root's rights serve for the
  mtimes and attributes of files that the user may write, and for the owner of a new copy.
- R9. After no step can anybody read old contents who could not in the snapshot.
- R10. Each difference is undone or named. The result is found by planning again.

The target is always a snapshot. The trash knows neither renames nor writes in place, so adding it
to reach other times would mix two moments, such as an old database with a newer log.
"""
