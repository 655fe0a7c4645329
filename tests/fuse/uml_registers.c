// Lets the user-mode Linux 6.1 of scripts/kernel run on processors with AMX. Use it in LD_PRELOAD.
//
// The guest restores its processes' floating-point registers from a buffer of a fixed size. The
// host accepts only its own, whole size, which AMX has made larger. So the buffer is padded with
// zeros. That loses nothing: no process may use AMX without asking the host for it.
#define _GNU_SOURCE
#include <cpuid.h>
#include <dlfcn.h>
#include <elf.h>
#include <stdarg.h>
#include <string.h>
#include <sys/ptrace.h>
#include <sys/types.h>
#include <sys/uio.h>

#define XSAVE_LEAF 0xd

static long (*real_ptrace)(enum __ptrace_request, ...);
static char padded[64 * 1024];  // the guest has one processor, and small stacks
static unsigned int host_bytes;

__attribute__((constructor)) static void prepare(void) {
    unsigned int eax, ecx, edx;
    real_ptrace = dlsym(RTLD_NEXT, "ptrace");
    __get_cpuid_count(XSAVE_LEAF, 0, &eax, &host_bytes, &ecx, &edx);
}

long ptrace(enum __ptrace_request request, ...) {
    va_list arguments;
    va_start(arguments, request);
    pid_t pid = va_arg(arguments, pid_t);
    void *address = va_arg(arguments, void *);
    struct iovec *data = va_arg(arguments, struct iovec *);
    va_end(arguments);

    struct iovec whole = {.iov_base = padded, .iov_len = host_bytes};
    int sets_registers = request == PTRACE_SETREGSET && address == (void *)NT_X86_XSTATE;
    if (sets_registers && data->iov_len < host_bytes && host_bytes <= sizeof padded) {
        memcpy(padded, data->iov_base, data->iov_len);
        data = &whole;
    }
    return real_ptrace(request, pid, address, data);
}
