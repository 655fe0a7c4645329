"""The leader's services for clients.

- `requests` answers reads that are not about rows; `names` and `quotas` list these.
- `operations` commits changes, as long as `disk_space` allows.
- `reaper` ends the sessions of silent clients, and frees files that nobody can reach.
- `clones` and `removed_files` end the write access of credentials to shared and removed chunks.
"""
