"""The leader's services for clients.

- `requests` answers reads that are not about rows; `names` and `quotas` list these.
- `operations` commits changes, as long as `disk_space` allows.
- `sessions` knows which clients are alive, and what they have open.
- `reaper` ends the other sessions, and frees files that nobody can reach.
"""
