"""End-to-end encrypted folders: the format of gocryptfs, and the keys that this device has.

The rules E1 to E6 are in docs/internals/encrypted-folders.md. Servers use only `marks`.
`cryptography` is imported only once there is a key, so plain folders work without loading it.
"""
