"""Who may read the past of a few documents. It imports nothing of the product.

Ann writes all. Each content is a marker that occurs nowhere else. Nobody may get a content that
they could never read while it was current, or whose document is closed to them now. But a content
stays open to its last owner, and whoever is given a folder gets what was lost in it.

A snapshot is entered by the folders of its time. Closing one closes all that it held then, also
the documents that have left it since.
"""

from dataclasses import dataclass, field

from tests.access.model import ANN, BOB, EVE

OTHERS = BOB, EVE
READ, SEARCH = 4, 1


@dataclass(eq=False)
class Node:
    """A folder or a document. `guest` has an entry in its ACL. Each user is alone in a group."""

    name: str
    parent: Node | None
    mode: int
    uid: int = ANN
    gid: int = ANN
    guest: int | None = None
    content: str = ""  # only documents have one
    is_removed: bool = False

    @property
    def path(self):
        return f"{self.parent.path if self.parent else ''}/{self.name}"

    @property
    def folders_above(self):
        return (self.parent, *self.parent.folders_above) if self.parent else ()

    def allows(self, user, want):
        is_in_group = user in (self.gid, self.guest if self.mode & 0o070 else None)
        return user == self.uid or bool((self.mode >> 3 if is_in_group else self.mode) & want)

    def lies_in_a_folder_of(self, user):
        return bool(self.parent) and (
            user == self.parent.uid or self.parent.lies_in_a_folder_of(user)
        )

    def is_open_to(self, user, want=READ):
        return self.allows(user, want) and (not self.parent or self.parent.is_open_to(user, SEARCH))


@dataclass
class Content:
    document: Node
    owner: int = ANN
    ever: set[int] = field(default_factory=set)  # who could read it at some time
    always: set[int] = field(default_factory=lambda: set(OTHERS))  # who has never lost its document


@dataclass
class Past:
    folders: list[Node]
    documents: list[Node] = field(default_factory=list)
    contents: dict[str, Content] = field(default_factory=dict)

    def note(self):
        """Call it after each change."""
        for marker, one in self.contents.items():
            readers = {user for user in OTHERS if one.document.is_open_to(user)}
            one.always &= readers
            if one.document.content == marker and not one.document.is_removed:
                one.ever, one.owner = one.ever | readers, one.document.uid

    def may_read(self, user, marker):
        one = self.contents[marker]
        could = user in one.ever or one.document.lies_in_a_folder_of(user)
        return user == one.owner or (could and one.document.is_open_to(user))

    def must_read(self, user, marker, folders):
        """In a snapshot that has the content below these folders."""
        is_reached = all(one.is_open_to(user, SEARCH) for one in folders)
        return is_reached and user in self.contents[marker].always
