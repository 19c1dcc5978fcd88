/* The behaviour of one disk. The harness changes it in a file, which the variable SLOW_DISK names. */
#include <errno.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <time.h>
#include <unistd.h>

struct control {
  volatile uint32_t sync_delay_ms;
  volatile uint32_t write_delay_ms;
  volatile uint32_t is_full;
  volatile uint32_t loses_unsynced;
  volatile uint32_t wal_sync_delay_ms;
};

/* Maps the file. Returns NULL on failure. */
static struct control *map_control(void) {
  const char *path = getenv("SLOW_DISK");
  int fd = path == NULL ? -1 : open(path, O_RDWR | O_CLOEXEC);
  if (fd < 0) return NULL;
  void *shared = mmap(NULL, sizeof(struct control), PROT_READ, MAP_SHARED, fd, 0);
  close(fd);
  return shared == MAP_FAILED ? NULL : shared;
}

static void wait_ms(uint32_t ms) {
  struct timespec left = {ms / 1000, (ms % 1000) * 1000000L};
  while (nanosleep(&left, &left) != 0 && errno == EINTR) {
  }
}
