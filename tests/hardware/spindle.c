/* spindle IMAGE CONTROLS BYTES: a model of a spinning disk, served by FUSE as the file IMAGE.
 *
 * The disk has one arm and no write cache, and serves requests in their order of arrival. A request
 * that starts shortly behind the previous one waits for the gap to pass. Any other pays for a seek,
 * as does the first after a flush. The contents are in memory.
 *
 * CONTROLS is a file that disks.py maps, too: it changes the settings and reads the counters.
 */
#define FUSE_USE_VERSION 31
#include <errno.h>
#include <fcntl.h>
#include <fuse.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

enum { TRACK_BYTES = 1 << 20, SHORTEST_SLEEP_US = 100, HANG_POLL_US = 10000, NOWHERE = -1 };

struct controls {
    int64_t seek_us;
    int64_t bytes_per_us; /* 0: no limit */
    int64_t hangs_until;  /* Unix time */
    int64_t seeks, flushes, read_bytes, written_bytes, busy_us;
};

static volatile struct controls *controls;
static char *platter;
static off_t capacity;
static off_t arm = NOWHERE;

/* Take the time that a request needs, and count it. */
static void serve(off_t offset, size_t length) {
    while (time(NULL) < controls->hangs_until)
        usleep(HANG_POLL_US);

    int64_t cost_us = 0, passing_bytes = length, speed = controls->bytes_per_us;
    if (arm != NOWHERE && offset >= arm && offset - arm <= TRACK_BYTES) {
        passing_bytes += offset - arm;
    } else {
        cost_us = controls->seek_us;
        controls->seeks++;
    }
    if (speed)
        cost_us += passing_bytes / speed;
    arm = offset + length;
    controls->busy_us += cost_us;
    if (cost_us > SHORTEST_SLEEP_US)
        usleep(cost_us);
}

static int on_read(const char *path, char *buffer, size_t length, off_t offset,
                   struct fuse_file_info *file) {
    if (offset + (off_t)length > capacity)
        return 0;
    serve(offset, length);
    memcpy(buffer, platter + offset, length);
    controls->read_bytes += length;
    return length;
}

static int on_write(const char *path, const char *buffer, size_t length, off_t offset,
                    struct fuse_file_info *file) {
    if (offset + (off_t)length > capacity)
        return -ENOSPC;
    serve(offset, length);
    memcpy(platter + offset, buffer, length);
    controls->written_bytes += length;
    return length;
}

static int on_fsync(const char *path, int is_data_only, struct fuse_file_info *file) {
    controls->flushes++;
    arm = NOWHERE;
    return 0;
}

static int on_getattr(const char *path, struct stat *status, struct fuse_file_info *file) {
    *status = (struct stat){.st_mode = S_IFREG | 0600, .st_nlink = 1, .st_size = capacity};
    return 0;
}

static int on_open(const char *path, struct fuse_file_info *file) {
    file->direct_io = 1; /* or the page cache would be the disk's write cache */
    return 0;
}

static void *mapped(size_t length, int flags, int descriptor) {
    void *memory = mmap(NULL, length, PROT_READ | PROT_WRITE, flags, descriptor, 0);
    if (memory == MAP_FAILED) {
        perror("spindle: mmap");
        exit(1);
    }
    return memory;
}

int main(int argc, char **argv) {
    static const struct fuse_operations operations = {
        .getattr = on_getattr, .open = on_open, .read = on_read, .write = on_write, .fsync = on_fsync,
    };
    if (argc != 4) {
        fputs("usage: spindle IMAGE CONTROLS BYTES\n", stderr);
        return 2;
    }
    capacity = atoll(argv[3]);
    controls = mapped(sizeof *controls, MAP_SHARED, open(argv[2], O_RDWR));
    platter = mapped(capacity, MAP_PRIVATE | MAP_ANONYMOUS | MAP_NORESERVE, -1);

    /* In the foreground, with one thread: the arm. */
    char *arguments[] = {argv[0], "-f", "-s", "-o", "attr_timeout=86400", argv[1]};
    return fuse_main(sizeof arguments / sizeof *arguments, arguments, &operations, NULL);
}
