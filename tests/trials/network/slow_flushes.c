/* Preloaded into a server, this makes every flush slow for as long as the trial says so. The file named by
 * FLUSH_DELAY_FILE holds the delay in milliseconds, as a 32-bit integer. Lowering it also ends a waiting flush. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <unistd.h>

static volatile int32_t *delay_ms;
static int (*real_fsync)(int), (*real_fdatasync)(int);
static ssize_t (*real_pwrite64)(int, const void *, size_t, off64_t);

__attribute__((constructor)) static void prepare(void) {
    int file = open(getenv("FLUSH_DELAY_FILE"), O_RDONLY);
    delay_ms = mmap(NULL, sizeof *delay_ms, PROT_READ, MAP_SHARED, file, 0);
    if (delay_ms == MAP_FAILED) abort();
    close(file);
    real_fsync = dlsym(RTLD_NEXT, "fsync");
    real_fdatasync = dlsym(RTLD_NEXT, "fdatasync");
    real_pwrite64 = dlsym(RTLD_NEXT, "pwrite64");
}

static void linger(void) {
    for (int32_t waited_ms = 0; waited_ms < *delay_ms; waited_ms += 50) usleep(50000);
}

int fsync(int file) {
    linger();
    return real_fsync(file);
}

int fdatasync(int file) {
    linger();
    return real_fdatasync(file);
}

ssize_t pwrite64(int file, const void *data, size_t size, off64_t position) {
    if (*delay_ms && fcntl(file, F_GETFL) & O_DSYNC) linger();
    return real_pwrite64(file, data, size, position);
}
