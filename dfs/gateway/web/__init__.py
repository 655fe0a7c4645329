"""The web gateway: the file system in a browser, and as a REST interface (`docs/operate/web.md`).

The process keeps nothing. Any gateway answers any request.
"""
