"""HTTP/1.1 for both gateways, on the network seam.

`server` accepts connections (`tls`, `proxies`) and writes the `access_log`. `connection` reads
requests and sends responses. `forms` and `ranges` parse.

`webhook` and `json_client` ask other servers through `outgoing`, which blocks; `client` does not.
`forward_proxy` and `authorities` apply to all outgoing connections.
"""
