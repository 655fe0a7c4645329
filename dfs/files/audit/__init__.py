"""The audit trail: who did what to which path, when and from where (`docs/operate/audit.md`).

Masters queue a record with each change (`master.state.activity.audit`), and gateways and commands
add `events`. The leader moves the queue into `files`. `reading` answers questions from both.
"""
