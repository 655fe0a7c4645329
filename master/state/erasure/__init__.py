"""The replicated part of erasure, from level 12 on. `master.erasure` has the rules.

    records        erasures, their selected and kept inodes, and the cleaning
    commands       the commands of the log, and those that only store these records
    present        removes names, trash records and notes
    history        takes inodes out of all snapshots
    webdav_notes   removes WebDAV's note of earlier names, also from read-only folders

Invariant: nothing is erased from the history of an inode that has a name (X3).
"""
