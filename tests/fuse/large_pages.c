/* For LD_PRELOAD: libfuse takes pages for four times as large as they are. */
#include <unistd.h>

int getpagesize(void)
{
    return 4 * sysconf(_SC_PAGESIZE);
}
