/* Preloaded into a member. Each fault holds while a file of its name exists in the directory OUTAGE_FAULTS.
 * Syncs never reach the real disk, so a busy machine does not look like a slow disk.
 */
#define _GNU_SOURCE
#include <errno.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

static int holds(const char *fault) {
  char path[4096];
  const char *dir = getenv("OUTAGE_FAULTS");
  int saved = errno;
  snprintf(path, sizeof path, "%s/%s", dir ? dir : "", fault);
  int exists = access(path, F_OK) == 0;
  errno = saved;
  return exists;
}

static int is_wal(int fd) {
  char name[64], path[4096];
  snprintf(name, sizeof name, "/proc/self/fd/%d", fd);
  ssize_t length = readlink(name, path, sizeof path);
  return length > 4 && memcmp(path + length - 4, ".wal", 4) == 0;
}

int fsync(int fd) {
  if (holds("slow") || (holds("slow-wal") && is_wal(fd))) usleep(200000);
  int error = holds("full") ? ENOSPC : holds("broken") ? EIO : 0;
  if (error == 0) return 0;
  errno = error;
  return -1;
}

int fdatasync(int fd) { return fsync(fd); }

int clock_gettime(clockid_t clock, struct timespec *time) {
  int result = (int)syscall(SYS_clock_gettime, clock, time);
  if (result == 0 && clock == CLOCK_REALTIME && holds("clock")) time->tv_sec += 600;
  return result;
}
