/* Preloaded into a server, this delays each fsync by the milliseconds in the file that RUSSET_TEST_FSYNC_FILE names.
 * A negative number blocks the call until the file changes. It also blocks writeback and truncation. */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static int delay_ms(void) {
  char text[16] = {0};
  int file = open(getenv("RUSSET_TEST_FSYNC_FILE"), O_RDONLY);
  if (file < 0) return 0;
  ssize_t length = read(file, text, sizeof text - 1);
  close(file);
  return length > 0 ? atoi(text) : 0;
}

static void delay(void) {
  int ms;
  while ((ms = delay_ms()) < 0) usleep(20000);
  usleep(ms * 1000);
}

int fsync(int file) {
  delay();
  return syscall(SYS_fsync, file);
}

int fdatasync(int file) {
  delay();
  return syscall(SYS_fdatasync, file);
}

int sync_file_range(int file, off64_t offset, off64_t bytes, unsigned flags) {
  if (delay_ms() < 0) delay();
  int (*real)(int, off64_t, off64_t, unsigned) = dlsym(RTLD_NEXT, "sync_file_range");
  return real(file, offset, bytes, flags);
}

int ftruncate64(int file, off64_t length) {
  if (delay_ms() < 0) delay();
  return syscall(SYS_ftruncate, file, length);
}
