"""HTTP/1.1 for both gateways, on the network seam.

`server` accepts connections (`tls`, `proxies`) and writes the `access_log`. `connection` reads
requests and sends responses. `forms` and `ranges` parse; `webhook` sends POST requests.
"""
