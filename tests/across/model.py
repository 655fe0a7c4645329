"""What people expect of their files, and the checks that the cluster agrees.

The model knows nothing of inodes. A `Document` is the same file whatever is done with it.
"""

import json
import re
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import product
from urllib.parse import quote, unquote

import dfs
from tests.across.office import ENCRYPTED, TEAM, Person

NOT_CHANGES = ("read", "refused")


@dataclass
class Grant:
    """A share with Cy, or a link if it has a `url`."""

    maker: Person
    id: str
    may_edit: bool = False
    url: str = ""


@dataclass(eq=False)
class Document:
    path: str  # "" while it is deleted
    contents: list[bytes]  # all that it ever had, the present ones last
    private_to: Person | None = None
    grants: list[Grant] = field(default_factory=list)
    comments: list[str] = field(default_factory=list)
    has_ended_shares: bool = False


class Model:
    def __init__(self, office):
        self.office = office
        self.folders = [f"{TEAM}/offers", f"{TEAM}/limited", f"{TEAM}/plans", "/home/ann/drafts"]
        self.documents = []
        self.ended_links = []
        self.secrets = []  # contents that were only ever in an encrypted class
        self.has_moved_volume = False  # since the last check
        self._addresses = {}  # what each name in Cy's "Shared with me" has led to
        self._folders_before = []  # at the last look at the trail; one may be renamed since
        self._downloads = set()  # user and path, since the last look at the trail

    @property
    def present(self):
        return [one for one in self.documents if one.path]

    def users_of(self, document):
        """Return who may read and change a document by their own right."""
        if not document.path:
            return []
        inside = self.office.members if document.path.startswith(TEAM) else [self.office.ann]
        return [one for one in inside if document.private_to in (None, one)]

    def is_in_force(self, document, grant):
        return grant.maker in self.users_of(document)

    def shares_of(self, document):
        return [one for one in document.grants if not one.url and self.is_in_force(document, one)]

    def id_of(self, document):
        return self.office.on_mount(document.path).stat().st_ino

    def address_of(self, document):
        return next(at for at, one in self._shared_with_cy().items() if one is document)

    def erase(self, document):
        """Its names in Cy's "Shared with me" are erased too, so another document may get them.

        So are those of deleted documents that had its path. Those of ended shares may go, since
        nothing shows that they were another file's.
        """
        self.ended_links += [one.url for one in document.grants if one.url]
        document.path, document.grants = "", []
        known = self._addresses.items()
        self._addresses = {at: one for at, one in known if one.path and not one.has_ended_shares}

    # -- checks

    def check(self, actors):
        """`actors` are the names of those who have changed files since the last check."""
        self._check_contents()
        for document in self.present:
            self._check_readers(document)
            self._check_writers(document)
            self._check_attachments(document)
        self._check_links()
        self._check_addresses()
        self._check_secrets()
        self._check_trail(actors)

    def _check_contents(self):
        found = {
            f"{folder}/{file.name}": file.read_bytes()
            for folder in self.folders
            for file in self.office.on_mount(folder).iterdir()
        }
        assert found == {one.path: one.contents[-1] for one in self.present}, "contents"

    def _check_readers(self, document):
        found = {}
        for person in self.office.people:
            answer = person.try_rest("GET", f"/files/{self.id_of(document)}/download")
            assert answer.status in (200, 403, 404), answer.data
            if answer.status == 200:
                found[person] = answer.data
                self._downloads.add((person.name, document.path))
        readers = self.users_of(document) + ([self.office.cy] if self.shares_of(document) else [])
        assert found == dict.fromkeys(readers, document.contents[-1]), f"readers of {document.path}"

    def _check_writers(self, document):
        for person in self.users_of(document):
            answer = person.try_rest("GET", f"/posix/writable?path={quote(document.path)}")
            assert answer.status == 204, (
                person,
                document.path,
                self.office.on_mount(document.path).stat(),
            )

    def _check_attachments(self, document):
        user, file = self.users_of(document)[0], f"/files/{self.id_of(document)}"
        comments = [one["text"] for one in user.rest("GET", f"{file}/comments")["comments"]]
        assert comments == document.comments, f"comments of {document.path}"
        own_sizes = set(map(len, document.contents))  # no two texts have the same length
        for version in user.rest("GET", f"{file}/versions")["versions"]:
            assert version["size"] in own_sizes, f"a version of another file: {version}"

    def _check_links(self):
        wanted = dict.fromkeys(self.ended_links)
        for document in self.documents:
            for grant in (one for one in document.grants if one.url):
                is_open = self.is_in_force(document, grant)
                wanted[grant.url] = document.contents[-1] if is_open else None
                if is_open:
                    self._downloads.add(("anonymous", document.path))
        for url, contents in wanted.items():
            answer = self.office.ask("GET", f"{url}?download")
            assert (answer.data if answer.status == 200 else None) == contents, "a link"

    def _shared_with_cy(self):
        listing = self.office.cy.dav("PROPFIND", "Shared with me", Depth="1").data.decode()
        by_contents = {one.contents[-1]: one for one in self.present}
        found = {}
        for href in re.findall("<D:response><D:href>/dav/([^<]+)", listing)[1:]:
            answer = self.office.cy.try_dav("GET", unquote(href))
            if answer.status == 200:
                found[unquote(href)] = by_contents[answer.data]
        return found

    def _check_addresses(self):
        found = self._shared_with_cy()
        assert {*found.values()} == {one for one in self.present if self.shares_of(one)}, "shares"
        for address, document in found.items():
            assert self._addresses.setdefault(address, document) is document, f"target of {address}"

    def _check_secrets(self):
        """The gateways' own files must not have an encrypted file's text in another class."""
        for secret, config in product(self.secrets, self.office.root.glob("**/client.toml")):
            with dfs.connect(config) as shard:
                for folder, _, names in shard.walk("/.dfs-s3"):
                    for path in (f"{folder}/{name}" for name in names if "/edit" in folder):
                        with suppress(FileNotFoundError), shard.open(path) as file:
                            if secret.strip() in file.read():
                                found = self.office.dfs("stat", path, "--config", config)
                                assert ENCRYPTED in found, f"class of {path}"
        self.secrets.clear()

    def _check_trail(self, actors):
        folders = tuple(f"{folder}/" for folder in (*self._folders_before, *self.folders))
        self._folders_before = list(self.folders)
        records = self.office.new_records()
        moves = [one for one in records if one["action"] == "volume-move"]
        assert len(moves) == self.has_moved_volume, "moves in the audit trail"
        if self.has_moved_volume:  # the paths of root's copying depend on the shards
            records = [one for one in records if one["user"] != "root"]
            self.has_moved_volume = False
        changes = [
            one
            for one in records
            if one["action"] not in NOT_CHANGES
            and (one["path"].startswith(folders) or one["to"] in self.folders)
        ]
        assert {one["user"] for one in changes} == {*actors}, f"audit trail: {json.dumps(changes)}"
        reads = {(one["user"], one["path"]) for one in records if one["action"] == "read"}
        assert self._downloads <= reads, "reads in the audit trail"
        self._downloads.clear()
