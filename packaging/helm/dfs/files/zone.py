"""zone.py NODE LABEL: prints `zone` for chunkserver.toml, from a label of the node."""

import json
import os
import ssl
import sys
from pathlib import Path
from urllib.request import Request, urlopen

node, label = sys.argv[1:]
account, host = Path("/account"), os.environ["KUBERNETES_SERVICE_HOST"]
address = f"{f'[{host}]' if ':' in host else host}:{os.environ['KUBERNETES_SERVICE_PORT']}"
headers = {"Authorization": f"Bearer {(account / 'token').read_text()}"}
context = ssl.create_default_context(cafile=account / "ca.crt")
# The authorities of MicroK8s and of old EKS clusters lack extensions that this flag demands.
context.verify_flags &= ~ssl.VERIFY_X509_STRICT
request = Request(f"https://{address}/api/v1/nodes/{node}", headers=headers)
with urlopen(request, timeout=30, context=context) as answer:
    print(f"zone = {json.dumps(json.load(answer)['metadata']['labels'].get(label, node))}")
