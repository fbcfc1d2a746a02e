// Preloaded into QEMU, this makes a guest's clocks run SLOWDOWN times slower than the host's.
//
// The periodic work of a kubelet, containerd and two idle servers takes a third of a host CPU under emulation. On a
// busy host, nothing would be left for starting a pod. To the guest, a slower clock is the same as a faster CPU.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <poll.h>
#include <pthread.h>
#include <signal.h>
#include <time.h>

#define BILLION 1000000000LL

static struct timespec scale(const struct timespec *time, int numerator, int denominator) {
  long long nanoseconds = (time->tv_sec * BILLION + time->tv_nsec) * numerator / denominator;
  return (struct timespec){nanoseconds / BILLION, nanoseconds % BILLION};
}

int clock_gettime(clockid_t clock, struct timespec *time) {
  static __typeof__(clock_gettime) *next;
  if (!next) next = dlsym(RTLD_NEXT, "clock_gettime");
  int result = next(clock, time);
  if (result == 0 && clock == CLOCK_MONOTONIC) *time = scale(time, 1, SLOWDOWN);
  return result;
}

int ppoll(struct pollfd *files, nfds_t count, const struct timespec *timeout, const sigset_t *signals) {
  static __typeof__(ppoll) *next;
  if (!next) next = dlsym(RTLD_NEXT, "ppoll");
  struct timespec longer;
  if (timeout) longer = scale(timeout, SLOWDOWN, 1);
  return next(files, count, timeout ? &longer : NULL, signals);
}

// A deadline on the real-time clock is far larger than any uptime.
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex, const struct timespec *deadline) {
  if (deadline->tv_sec > BILLION) return pthread_cond_clockwait(condition, mutex, CLOCK_REALTIME, deadline);
  struct timespec later = scale(deadline, SLOWDOWN, 1);
  return pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, &later);
}
