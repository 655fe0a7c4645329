"""The commands for operators, one module per command.

`status` prints (`screen`) the state of the data (`health`). `node` and `disk` share `overview`,
`chunkservers` and `drain`. `fsck` talks to the leader through `checks`. `scrub` asks the
chunkservers directly (`asking`). `s3` and `web` share `gateways`.
"""
