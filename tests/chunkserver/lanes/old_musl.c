/* Prints four bytes of standard input from offset 2 on, as a lane reads them where `preadv2` is lacking. */
#define _GNU_SOURCE
#include <errno.h>
#include <sys/uio.h>
#undef RWF_NOWAIT
#include "chunkserver/lanes/nowait.h"

int main(void)
{
    char data[4];
    struct iovec into = {data, sizeof data};
    ssize_t count = pread_nowait(STDIN_FILENO, &into, 2);
    return count < 0 ? errno : write(STDOUT_FILENO, data, count) != count;
}
