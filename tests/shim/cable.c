// The cable between a gateway and the rest of its site: a preload library for Linux and glibc.
//
// While the file EDGE_CABLE_OUT exists, the process loses every datagram that it sends or gets, and
// is not told. TCP still works. This needs no root, unlike a network namespace. Loaded by
// tests/year/cable.rs.
#define _GNU_SOURCE
#include <stdlib.h>
#include <sys/socket.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_out() {
  const char *path = getenv("EDGE_CABLE_OUT");
  return path && access(path, F_OK) == 0;
}

// quinn sends with this function. Only a datagram names its destination.
ssize_t sendmsg(int fd, const struct msghdr *message, int flags) {
  if (!message->msg_name || !is_out()) return syscall(SYS_sendmsg, fd, message, flags);
  size_t bytes = 0;
  for (size_t i = 0; i < message->msg_iovlen; i++) bytes += message->msg_iov[i].iov_len;
  return (ssize_t)bytes;
}

// quinn receives with this function. Its socket does not block, so the loop ends with EAGAIN.
int recvmmsg(int fd, struct mmsghdr *messages, unsigned count, int flags, struct timespec *wait) {
  for (;;) {
    long got = syscall(SYS_recvmmsg, fd, messages, count, flags, wait);
    if (got <= 0 || !is_out()) return (int)got;
  }
}
