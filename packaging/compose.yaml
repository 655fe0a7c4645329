# Three masters and three chunkservers on one machine, for trying dfs: docs/operate/install.md, "In containers".
# The key is made anew by the first start and stays in the volume `configuration`.
name: dfs

x-server: &server
  image: dfs
  restart: unless-stopped
  depends_on:
    configure:
      condition: service_completed_successfully

services:
  configure:
    image: dfs
    build:
      context: ..
      dockerfile: packaging/Containerfile
    entrypoint: ["/bin/sh", "/configure"]
    volumes:
      - configuration:/etc/dfs
      - ./configure:/configure:ro

  master-1:
    <<: *server
    command: ["master", "run", "--config", "/etc/dfs/master-1.toml"]
    volumes:
      - configuration:/etc/dfs:ro
      - master-1:/var/lib/dfs

  master-2:
    <<: *server
    command: ["master", "run", "--config", "/etc/dfs/master-2.toml"]
    volumes:
      - configuration:/etc/dfs:ro
      - master-2:/var/lib/dfs

  master-3:
    <<: *server
    command: ["master", "run", "--config", "/etc/dfs/master-3.toml"]
    volumes:
      - configuration:/etc/dfs:ro
      - master-3:/var/lib/dfs

  chunkserver-1:
    <<: *server
    command: ["chunkserver", "run", "--config", "/etc/dfs/chunkserver-1.toml"]
    volumes:
      - configuration:/etc/dfs:ro
      - chunkserver-1:/var/lib/dfs

  chunkserver-2:
    <<: *server
    command: ["chunkserver", "run", "--config", "/etc/dfs/chunkserver-2.toml"]
    volumes:
      - configuration:/etc/dfs:ro
      - chunkserver-2:/var/lib/dfs

  chunkserver-3:
    <<: *server
    command: ["chunkserver", "run", "--config", "/etc/dfs/chunkserver-3.toml"]
    volumes:
      - configuration:/etc/dfs:ro
      - chunkserver-3:/var/lib/dfs

  # `docker compose exec mount sh`, then look at /mnt/dfs.
  mount:
    <<: *server
    command: ["mount", "--foreground", "-o", "bg", "--config", "/etc/dfs/client.toml", "/mnt/dfs"]
    volumes:
      - configuration:/etc/dfs:ro
    tmpfs:
      - /mnt/dfs
    devices:
      - /dev/fuse
    cap_add:
      - SYS_ADMIN
    security_opt:
      - apparmor:unconfined

volumes:
  configuration:
  master-1:
  master-2:
  master-3:
  chunkserver-1:
  chunkserver-2:
  chunkserver-3:
