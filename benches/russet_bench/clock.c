/* Preloaded by clock.py: adds the seconds in the file OFFSET_FILE to a server's wall clock. */
#define _GNU_SOURCE
#include <fcntl.h>
#include <stdint.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static const volatile int64_t *offset = MAP_FAILED;

__attribute__((constructor)) static void map_offset(void) {
    int file = open(OFFSET_FILE, O_RDONLY);
    offset = mmap(NULL, sizeof *offset, PROT_READ, MAP_SHARED, file, 0);
    close(file);
}

int clock_gettime(clockid_t clock, struct timespec *result) {
    if (syscall(SYS_clock_gettime, clock, result) != 0) return -1;
    if (clock == CLOCK_REALTIME && offset != MAP_FAILED) result->tv_sec += *offset;
    return 0;
}

int gettimeofday(struct timeval *result, void *zone) {
    if (syscall(SYS_gettimeofday, result, zone) != 0) return -1;
    if (result && offset != MAP_FAILED) result->tv_sec += *offset;
    return 0;
}
