"""The web gateway: the file system in a browser, and by REST (`docs/operate/gateways.md`).

It is stateless: any gateway answers any request. `gateway` takes a request through `routes` and
`authentication` to a handler in `api` or `pages`. `parts` holds what all requests share.
"""
