"""The web gateway: the file system in a browser, and as a REST interface (`docs/operate/web.md`).

It is stateless: any gateway answers any request. `gateway` takes a request through `routes` and
`authentication` to a handler in `api` or `pages`. `parts` holds what all requests share.
"""
