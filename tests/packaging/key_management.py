"""Sets up key management on three machines with the package DEB: `machines.play(THIS, DEB)`."""

import re
import shutil
import sys
from pathlib import Path

from tests.kms.services import MANUAL, POLICIES
from tests.packaging import machines
from tests.packaging.install import SAFE, install
from tests.packaging.machines import Machine

SETTINGS = """
address = "https://10.0.0.3:8200"
ca_file = "vault-ca.pem"
token_file = "{}"
refresh_s = "1s"
"""
TOKEN, HIDDEN_TOKEN = "/run/dfs-kms/token", "/home/token"


def start_vault(machine: Machine) -> None:
    shutil.copy(shutil.which("vault"), machine.root / "usr/local/bin")
    for name, policy in POLICIES.items():
        machine.write(f"/root/{name}.hcl", policy)
    machine.do("""
        systemd-run -u vault -E HOME=/srv vault server -dev-tls -dev-tls-san=10.0.0.3 \\
            -dev-tls-cert-dir=/srv -dev-listen-address=10.0.0.3:8200 -dev-root-token-id=root
        export VAULT_ADDR=https://10.0.0.3:8200 VAULT_CACERT=/srv/vault-ca.pem VAULT_TOKEN=root
        until vault secrets list | grep secret/; do sleep 0.5; done
    """)
    machine.do(re.findall(r"```\n(vault secrets enable.*?)```", MANUAL, re.DOTALL)[0])
    machine.do("""
        for name in dfs-server dfs-operator; do vault policy write $name $name.hcl; done
        vault token create -policy dfs-operator -field token >~/.vault-token
    """)


def configure(machine: Machine, vault: Machine) -> None:
    token = vault.ask("vault token create -policy dfs-server -field token; echo")
    machine.write("/etc/dfs/vault-ca.pem", (vault.root / "srv/vault-ca.pem").read_text())
    machine.write("/etc/dfs/kms.toml", SETTINGS.format(TOKEN))
    machine.do(f"""
        echo {token} | install -D -o dfs -m 600 /dev/stdin {TOKEN}
        cp -p {TOKEN} {HIDDEN_TOKEN}
        install -d -o dfs -m 700 /etc/dfs/keys
    """)


def classes_and_objects_get_their_keys(on: dict[int, Machine]) -> None:
    on[3].do("dfs class key archive --kms packs --token-file ~/.vault-token")
    for number in (1, 2):
        on[3].do(f"scp -p /etc/dfs/keys/archive.key 10.0.0.{number}:/etc/dfs/keys/archive.key")
    on[3].do(f"""
        dfs class create secret --key archive
        dfs mkdir /secret /invoices; dfs class set secret /secret
        head -c 1M /dev/urandom >data; dfs put data /secret/f; dfs class apply /secret
        dfs cat /secret/f | cmp - data
        dfs s3 bucket add /invoices; dfs kms add acme --bucket invoices --token-file ~/.vault-token
        dfs s3 key create --access-key TESTTESTTESTTEST --secret-key secret
        systemctl start dfs-s3
        s3() {{ curl -fsS --aws-sigv4 aws:amz:us-east-1:s3 -u TESTTESTTESTTEST:secret \\
            -H x-amz-content-sha256:UNSIGNED-PAYLOAD "$@" http://127.0.0.1:9000/invoices/a; }}
        printf 'x-amz-server-side-encryption%s\\n' :aws:kms -aws-kms-key-id:acme >headers
        s3 -X PUT --data-binary @data -H @headers -D - | grep x-dfs-data-key
        dfs kms rotate acme --token-file ~/.vault-token
        systemctl restart dfs-s3; s3 | cmp - data
        {SAFE}; dfs kms status --token-file ~/.vault-token >status
    """)
    print((on[3].root / "root/status").read_text())


def a_token_that_the_units_cannot_see_is_reported(machine: Machine) -> None:
    machine.write("/etc/dfs/kms.toml", SETTINGS.format(HIDDEN_TOKEN))
    machine.do(f"""
        timeout 60 sh -c 'until dfs status | grep "{HIDDEN_TOKEN}.*archive, acme"; do sleep 1; done'
        dfs status >status || true
        s3 | cmp - data
    """)
    print((machine.root / "root/status").read_text())


def main(package: str) -> None:
    with machines.made((1, 2, 3)) as on:
        machines.give(on.values(), Path(package))
        install(on)
        start_vault(on[3])
        for machine in on.values():
            configure(machine, vault=on[3])
        classes_and_objects_get_their_keys(on)
        a_token_that_the_units_cannot_see_is_reported(on[3])


if __name__ == "__main__":
    main(*sys.argv[1:])
