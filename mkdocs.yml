# The manual as a site: pip install -e '.[docs]', then mkdocs serve or mkdocs build.
site_name: dfs
site_dir: build/site
strict: true
use_directory_urls: false
theme:
  name: readthedocs
  highlightjs: false  # it would come from another host
hooks: [scripts/references.py]
markdown_extensions:
  - toc: {permalink: true}
validation:
  omitted_files: warn
  absolute_links: warn
  unrecognized_links: warn
  anchors: warn
nav:
  - index.md
  - Start:
      - start/quickstart.md
      - start/concepts.md
      - start/guarantees.md
  - Use:
      - use/mount.md
      - use/browser.md
      - use/sharing.md
      - use/together.md
      - use/search.md
      - use/webdav.md
      - use/drive.md
      - use/trash.md
      - use/snapshots.md
      - use/changes.md
      - use/python.md
      - use/s3.md
      - use/sftp-smb-nfs.md
  - Operate:
      - operate/install.md
      - operate/large-machines.md
      - operate/configuration.md
      - operate/web.md
      - operate/accounts.md
      - operate/open-id.md
      - operate/admin.md
      - operate/audit.md
      - operate/security.md
      - operate/encrypted-disks.md
      - operate/storage-classes.md
      - operate/monitoring.md
      - operate/operations.md
      - operate/integrity.md
      - operate/metadata.md
      - operate/mirror.md
      - operate/clients.md
      - operate/upgrading.md
      - operate/upgrading-f1cdf44.md
      - operate/troubleshooting.md
  - Reference:
      - reference/configuration.md
      - reference/commands.md
      - reference/library.md
      - reference/rest.md
      - reference/s3-compatibility.md
      - reference/posix.md
      - reference/metrics.md
      - reference/performance.md
      - reference/release-notes.md
  - Internals:
      - internals/leases.md
      - internals/locks.md
      - internals/clones.md
      - internals/packs.md
      - internals/mirror.md
      - internals/drive.md
      - internals/raft.md
      - internals/simulation.md
      - internals/mutants.md
