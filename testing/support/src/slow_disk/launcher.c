/* Executes its arguments with every fsync and fdatasync delayed by `sync_delay_ms`, also in programs that bypass libc.
 *
 * A seccomp filter reports these calls to a child process, which lets each continue after the delay. The program keeps
 * the launcher's process id, and the child ends with it. Needs Linux 5.5.
 */
#define _GNU_SOURCE
#include <linux/filter.h>
#include <linux/seccomp.h>
#include <poll.h>
#include <pthread.h>
#include <stddef.h>
#include <stdio.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <sys/syscall.h>

#include "control.h"

static struct control *control;
static int listener;

static void die(const char *action) {
  perror(action);
  _exit(1);
}

/* Delays a reported call, lets it continue, and frees the report. */
static void *release(void *report) {
  struct seccomp_notif *call = report;
  struct seccomp_notif_resp response = {.id = call->id, .flags = SECCOMP_USER_NOTIF_FLAG_CONTINUE};
  if (control->sync_delay_ms != 0) wait_ms(control->sync_delay_ms);
  /* This fails if a signal has interrupted the call. */
  ioctl(listener, SECCOMP_IOCTL_NOTIF_SEND, &response);
  free(call);
  return NULL;
}

/* Handles the reported calls until the process behind the descriptor `program` has ended. */
static void supervise(int program) {
  for (;;) {
    struct pollfd events[] = {{.fd = program, .events = POLLIN}, {.fd = listener, .events = POLLIN}};
    if (poll(events, 2, -1) < 0) continue;
    if (events[0].revents != 0) _exit(0);
    struct seccomp_notif *call = calloc(1, sizeof *call);
    pthread_t thread;
    if (call == NULL) die("slow disk: calloc");
    if (ioctl(listener, SECCOMP_IOCTL_NOTIF_RECV, call) != 0) {
      free(call);
    } else if (control->sync_delay_ms != 0 && pthread_create(&thread, NULL, release, call) == 0) {
      /* Concurrent syncs wait side by side. */
      pthread_detach(thread);
    } else {
      release(call);
    }
  }
}

int main(int count, char **arguments) {
  struct sock_filter rules[] = {
      BPF_STMT(BPF_LD | BPF_W | BPF_ABS, offsetof(struct seccomp_data, nr)),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fsync, 2, 0),
      BPF_JUMP(BPF_JMP | BPF_JEQ | BPF_K, SYS_fdatasync, 1, 0),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_ALLOW),
      BPF_STMT(BPF_RET | BPF_K, SECCOMP_RET_USER_NOTIF),
  };
  struct sock_fprog filter = {.len = sizeof rules / sizeof rules[0], .filter = rules};
  control = map_control();
  if (count < 2 || control == NULL) die("slow disk: needs a program, and the file in SLOW_DISK");
  int program = (int)syscall(SYS_pidfd_open, getpid(), 0);
  if (program < 0) die("slow disk: pidfd_open");
  if (prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0) != 0) die("slow disk: prctl");
  listener = (int)syscall(SYS_seccomp, SECCOMP_SET_MODE_FILTER, SECCOMP_FILTER_FLAG_NEW_LISTENER, &filter);
  if (listener < 0) die("slow disk: seccomp");
  pid_t child = fork();
  if (child < 0) die("slow disk: fork");
  if (child == 0) supervise(program);
  execvp(arguments[1], arguments + 1);
  die(arguments[1]);
}
