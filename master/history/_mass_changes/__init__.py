"""Notices mass changes at the leader, and raises alerts. It refuses and delays no operation.

`suspects` follows the applied operations, `evidence` examines the files once one user of one client
has many suspects, and `service` raises the alert. `dfs.namespace._mass_changes` has the rules.
"""
