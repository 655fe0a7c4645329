"""The manual builds as a site with its generated references, and no link or citation is dead."""

import re
import subprocess
import sys

import pytest

from dfs.cli.main import SECTIONS
from dfs.daemon.reloading import CHANGEABLE
from tests.house import PACKAGES, ROOT
from tests.simulation.mutants import CATALOGUE

pytestmark = pytest.mark.xdist_group("manual")


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    """The build is strict: a dead link or anchor fails it, and so does a page without a place."""
    folder = tmp_path_factory.mktemp("site")
    command = [sys.executable, "-m", "mkdocs", "build", "--site-dir", str(folder)]
    done = subprocess.run(command, cwd=ROOT, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stderr
    return folder


def test_the_site_has_a_search_and_loads_nothing_from_other_hosts(site):
    assert "copy-on-write" in (site / "search/search_index.json").read_text()
    for page in site.rglob("*.html"):
        assert not re.search(r'<(script|link|img)[^>]*="(https?:)?//', page.read_text()), page


def test_the_configuration_reference_marks_the_keys_that_are_reloaded(site):
    page = (site / "reference/configuration.html").read_text()
    marked = re.findall(r"<td><code>(\w+)</code></td>\n<td>.*</td>\n<td>yes</td>", page)
    assert set(marked) == CHANGEABLE
    assert "unanswered requests per connection" in page


def test_the_command_reference_has_every_command(site):
    page = (site / "reference/commands.html").read_text()
    for name in (*(name for names in SECTIONS.values() for name in names), "node drain"):
        assert f"Usage: dfs {name} " in page


def test_the_library_reference_has_signatures(site):
    page = (site / "reference/library.html").read_text()
    for call in ("connect", "FileSystem.scandir", "async FileSystem.scandir"):
        assert f"<code>{call}(" in page
    modules = re.findall(r"<h2 [^>]*>(dfs[\w.]*)", page)
    assert "dfs.errors" in modules
    assert [module for module in modules if "._" in module] == []


def test_the_table_of_mutants_has_the_whole_catalogue(site):
    page = (site / "internals/mutants.html").read_text()
    assert set(re.findall(r"<td><code>(\w+)</code></td>", page)) >= set(CATALOGUE)


def test_the_index_links_every_page():
    docs = ROOT / "docs"
    linked = set(re.findall(r"\]\((.*?\.md)\)", (docs / "index.md").read_text()))
    assert linked == {str(page.relative_to(docs)) for page in docs.glob("*/*.md")}


def test_pages_that_are_cited_outside_of_the_manual_exist():
    files = [*ROOT.glob("*.md"), ROOT / "docs/alerts.yml"]
    files += [path for package in PACKAGES for path in (ROOT / package).rglob("*.py")]
    files += [path for path in (ROOT / "packaging").rglob("*") if path.is_file()]
    for file in files:
        for page in re.findall(r"\bdocs/[\w/-]+\.(?:md|png)", file.read_text(errors="replace")):
            assert (ROOT / page).exists(), f"{file} cites {page}"
