// Preloaded into Martlet's processes, this counts their allocations, locks, clock reads and calls
// of pread in the file $COUNTERS/PID, as four 64-bit integers.

#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <pthread.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

enum { ALLOCATIONS, LOCKS, CLOCKS, PREADS, KINDS };
static _Atomic uint64_t early[KINDS], *counts = early;

__attribute__((constructor)) static void start(void) {
    char path[4096];
    snprintf(path, sizeof path, "%s/%d", getenv("COUNTERS"), getpid());
    int file = open(path, O_RDWR | O_CREAT | O_CLOEXEC, 0600);
    if (file < 0 || ftruncate(file, sizeof early)) abort();
    counts = mmap(NULL, sizeof early, PROT_READ | PROT_WRITE, MAP_SHARED, file, 0);
    if (counts == MAP_FAILED) abort();
    close(file);
}

// dlsym may allocate, so the allocator is called by its second names.
void *__libc_malloc(size_t), *__libc_calloc(size_t, size_t), *__libc_realloc(void *, size_t);
void *__libc_memalign(size_t, size_t);

void *malloc(size_t size) { return counts[ALLOCATIONS]++, __libc_malloc(size); }
void *calloc(size_t n, size_t size) { return counts[ALLOCATIONS]++, __libc_calloc(n, size); }
void *realloc(void *old, size_t size) { return counts[ALLOCATIONS]++, __libc_realloc(old, size); }
int posix_memalign(void **result, size_t alignment, size_t size) {
    counts[ALLOCATIONS]++;
    return (*result = __libc_memalign(alignment, size)) ? 0 : ENOMEM;
}

int pthread_mutex_lock(pthread_mutex_t *mutex) {
    static int (*_Atomic next)(pthread_mutex_t *);
    if (!next) next = dlsym(RTLD_NEXT, "pthread_mutex_lock");
    return counts[LOCKS]++, next(mutex);
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    static int (*_Atomic next)(clockid_t, struct timespec *);
    if (!next) next = dlsym(RTLD_NEXT, "clock_gettime");
    return counts[CLOCKS]++, next(clock, time);
}

ssize_t pread(int file, void *buffer, size_t size, off_t offset) {
    return counts[PREADS]++, pread64(file, buffer, size, offset);
}
