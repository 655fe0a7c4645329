"""Erasure: takes a path or a person out of the present and all history.

    service       the leader's handlers, and the job that takes each erasure through its stages
    ledger        commits changes of their records
    names         reads the names that inodes have or had
    selection     decides which inodes are taken
    copies        finds other files that may have their data
    documents     finds and cleans the gateways' records
    planning      puts these together, for a dry run and for each round
    removal       the stage that changes the present
    history       the stage that changes snapshots
    cleaning      has all processes take dead data out of their files
    own_files     that work in each master
    report        says what has become of each place

`master.state.erasure` is the replicated part.

Rules:
- X1. An inode is selected if all its last names are at or below the path: its present names, or
  else the newest in the trash and in snapshots. So a file that was moved or linked elsewhere stays.
- X2. The selection is stored before anything is removed.
- X3. No operation is refused because of an erasure. Each step checks again that its name is still
  in the tree, or that its inode has no name. What escapes is kept.
- X4. An object lock, an immutable flag or a volume's root makes the erasure fail. In snapshots only
  compliance locks count.
- X5. Gateways' records go before their files, unless the file's identity lives on.
- X6. An old name is first marked absent, or a later file of that name would show in older
  snapshots. Its records go once all of them say that.
- X7. A directory stays in a snapshot while a kept file is in it there.
- X8. Leases on snapshots are recalled before each step.
- X9. Snapshots change only once the mirror can no longer ask for them. The source passes on inode
  numbers, but never erases at the mirror: ransomware could use that.
- X10. Files that share chunks or segments, or may be earlier versions, are reported.
- X11. Names go from notes, stored refusals and the feed, too.
- X12. Packs are compacted after running jobs have ended. Then each chunkserver confirms its
  deletions and its quarantine.
- X13. Clients empty their disk caches, and search processes purge. Silence counts as pending.
- X14. Each master trims its log, copies its store row by row, and replaces its dumps. LMDB's pages
  keep deleted rows, even in a compacting copy.
"""
