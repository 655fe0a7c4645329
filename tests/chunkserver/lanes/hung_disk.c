/* For LD_PRELOAD: the "file" is a socket. A read sends a byte to it, and hangs until one comes back. */
#include <sys/socket.h>

ssize_t preadv64v2(int descriptor)
{
    char byte = 0;
    send(descriptor, &byte, 1, 0);
    return recv(descriptor, &byte, 1, 0);
}
