// Makes the heap visible to Memcheck, which regards jemalloc's pages as one valid region.
//
// scripts/ci/check-memory preloads this library. Valgrind then redirects the jemalloc functions that
// crates/core/src/storage/alloc.rs calls to the functions below, although jemalloc is linked statically. They allocate
// with malloc, whose blocks Memcheck tracks, and maintain the per-thread byte counters that `used_memory` reads.

#include <assert.h>
#include <malloc.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <valgrind/valgrind.h>

// NONE selects the executable.
#define REPLACE(name) I_REPLACE_SONAME_FNNAME_ZU(NONE, _rjem_##name)
#define WRAP(name) I_WRAP_SONAME_FNNAME_ZU(NONE, _rjem_##name)

enum { MALLOCX_LG_ALIGN_MASK = 0x3f, MALLOCX_ZERO = 0x40, MALLOC_ALIGN = 16, PAGE_BYTES = 4096 };

static __thread __attribute__((tls_model("initial-exec"))) uint64_t allocated, deallocated;

// Equal to `good_size` in size_class.rs. Only the counters use it: a block has exactly the requested size.
static size_t size_class(size_t size) {
    size_t step = size <= 128 ? 8 : size > 8 * PAGE_BYTES ? PAGE_BYTES : (size_t)1 << (60 - __builtin_clzl(size - 1));
    return (size + step - 1) & ~(step - 1);
}

static void *allocate(size_t size, int flags) {
    size_t align = (size_t)1 << (flags & MALLOCX_LG_ALIGN_MASK);
    void *block = align <= MALLOC_ALIGN ? malloc(size) : memalign(align, size);
    if (block == NULL) return NULL;
    allocated += size_class(size);
    return flags & MALLOCX_ZERO ? memset(block, 0, size) : block;
}

void *REPLACE(malloc)(size_t size) { return allocate(size, 0); }

void *REPLACE(mallocx)(size_t size, int flags) { return allocate(size, flags); }

void *REPLACE(calloc)(size_t count, size_t size) {
    void *block = calloc(count, size);
    if (block != NULL) allocated += size_class(count * size);
    return block;
}

void *REPLACE(rallocx)(void *old, size_t size, int flags) {
    size_t old_size = malloc_usable_size(old);
    void *block = allocate(size, flags);
    if (block == NULL) return NULL;
    memcpy(block, old, old_size < size ? old_size : size);
    free(old);
    deallocated += size_class(old_size);
    return block;
}

// A block never grows in place.
size_t REPLACE(xallocx)(void *block, size_t size, size_t extra, int flags) {
    (void)size, (void)extra, (void)flags;
    return malloc_usable_size(block);
}

void REPLACE(sdallocx)(void *block, size_t size, int flags) {
    (void)flags;
    size_t allocated_size = malloc_usable_size(block);
    free(block);
    // jemalloc trusts the caller's size, so a wrong one would corrupt its heap.
    assert(size == allocated_size);
    deallocated += size_class(size);
}

int WRAP(mallctl)(const char *name, void *old, size_t *old_len, void *new, size_t new_len) {
    OrigFn original;
    VALGRIND_GET_ORIG_FN(original);
    int status = 0;
    if (strcmp(name, "thread.allocatedp") == 0) {
        *(uint64_t **)old = &allocated;
    } else if (strcmp(name, "thread.deallocatedp") == 0) {
        *(uint64_t **)old = &deallocated;
    } else {
        CALL_FN_W_5W(status, original, name, old, old_len, new, new_len);
    }
    return status;
}

// Only the utilization query of defragmentation calls this. jemalloc cannot look up these blocks; a query that writes
// nothing reports them as unknown.
int REPLACE(mallctlbymib)(void) { return 0; }

// Without the redirection, for example in a stripped binary, every test would pass unchecked. The servers that tests
// start inherit this library but do not run under Valgrind.
__attribute__((destructor)) static void check_redirection(void) {
    if (RUNNING_ON_VALGRIND && allocated == 0) {
        fputs("Valgrind did not redirect jemalloc's functions, so Memcheck saw no heap blocks.\n", stderr);
        _Exit(1);
    }
}
