"""The sync client: keeps a local folder equal to one of the cluster, through a web gateway.

It never loses an edit: in doubt it keeps both versions. It runs on every operating system, and must
not import `dfs.client` or `dfs.runtime`. Time, the folder and the gateway reach it through
`dfs.remote.drive.seams`; `real/` implements these. The gateway's side is `dfs.gateway.web.sync`.

Rules:
- D1. Each change at the cluster names the version that it expects, or a free name. Only empty
  folders are removed.
- D2. No local file is overwritten or unlinked. It is moved into the trash, and hashed there.
- D3. Only whole versions get a name: the stat is the same before and after reading, and the SHA-256
  matches.
- D4. The folder is synced before the database says anything about it. Each step is noted before it
  begins.
- D5. Absence is not removal: it has to be seen twice. What is unreadable or ignored causes nothing.
- D6. Mass removals and mass changes wait for the user's confirmation.
- D7. After a restore of either side, or a repair, the synced tree and begun steps are forgotten.
- D8. Files are known by id at the cluster, and by inode and birth time here. A reused inode is no
  move.
- D9. Clocks decide nothing, and events are only hints.
- D10. A name that does not fit is skipped, never changed.
- D11. No copy is less private than its original. In doubt the stricter permissions apply.
- D12. What is ignored or excluded stays so when it is renamed.
- D13. "Synced" means that no step is left. Whatever cannot go on is shown with a reason.

Each accepted share has an engine of its own. Within one tree, an ended share would look like a
removal, and rights, cursors and mass removals would each need to know its border.
- D14. Each local file belongs to one engine. No other engine enters `Shared with me`, or a share's
  folder that was moved out of it.
- D15. A share's folder is bound to the id of the cluster's folder, not its name, and begins empty.
- D16. A share's end only stops its engine. If it returns, removals made meanwhile wait for the
  user.
- D17. What has moved to another engine's folder is removed only once that engine has synced it.
"""
