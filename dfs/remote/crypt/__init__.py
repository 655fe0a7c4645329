"""End-to-end encrypted folders: the format of gocryptfs, and the keys that this device has.

Servers use only `marks`. `cryptography` is imported only once there is a key, so plain folders work
without loading it.

Rules:
- E1. The device decides what is encrypted, and with which key, so that neither a server nor a
  missing key can turn encryption off.
- E2. A mount gives gocryptfs the key and all options. Edited flags in `gocryptfs.conf` could
  otherwise make it write plain names.
- E3. A file is encrypted whole, with a new file id and nonces, below the sync client's planner. No
  sum of plain data is sent, since a server could confirm guessed contents with it.
- E4. What does not decrypt is reported, and is neither a change nor a removal. Names are checked
  after decryption.
- E5. Names have at most 175 bytes. For longer ones gocryptfs needs a second file, which a restore
  would leave behind.
- E6. An extended attribute marks the folder, and keeps plain names and plain sync clients out. A
  `gocryptfs.conf` cannot be the mark: anybody who may upload could block a folder with one.

Names are deterministic. An IV for each directory would hide equal names, but is a second file that
two devices can make at once. Cryptomator's format flattens the tree, so the trash could not restore
a directory, and rclone's needs XSalsa20, which `cryptography` lacks.
"""
