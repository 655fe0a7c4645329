"""Notices mass changes at the leader, and raises alerts. It refuses and delays no operation.

`suspects` follows the applied operations, and `evidence` finds and reads the files once one person
has many suspects. `service` raises the alert, and `scopes` says what it covers.
`dfs.rules.damage.mass_changes` is the judge.
"""
