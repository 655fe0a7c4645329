#!/bin/bash
# A new server is ready once it serves and its shard is SAFE. Upgrades and drains wait for that.
# Afterwards only the server itself counts: otherwise one fault would make all of them unready.
set -e
exec 3<>/dev/tcp/127.0.0.1/9100
printf 'GET /ready HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n' >&3
read -r _ status _ <&3
[ "$status" = 200 ]
if [ ! -e /tmp/was-safe ]; then
    shard=$(sed -n 's/^shard = //p' /tmp/*.toml)
    dfs status --check --timeout 5 --config "/etc/dfs/${shard:+shard$shard-}client.toml" --shard "${shard:-0}"
    touch /tmp/was-safe
fi
