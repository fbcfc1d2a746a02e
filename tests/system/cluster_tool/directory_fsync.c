// Preloaded into the tool: every fsync of a directory fails with the error that the macro FAILURE names.
#include <errno.h>
#include <sys/stat.h>
#include <unistd.h>

int fsync(int descriptor) {
    struct stat status;
    if (fstat(descriptor, &status) == 0 && S_ISDIR(status.st_mode)) {
        errno = FAILURE;
        return -1;
    }
    return fdatasync(descriptor);
}
