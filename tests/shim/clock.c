// The clocks of a machine that a test moves: a preload library for Linux and glibc.
//
// The file EDGE_CLOCK is mapped here, and written by the test while the process runs. It says how
// far the date and the time since boot are ahead of the real ones, and which boot this is. The real
// clocks stay untouched. Loaded by tests/support/clock.rs.
//
// Only on x86-64 can the time since boot be moved.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <linux/futex.h>
#include <pthread.h>
#include <signal.h>
#include <stdarg.h>
#include <stdatomic.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <sys/timerfd.h>
#include <time.h>
#include <unistd.h>

static const struct {
  _Atomic int64_t date_ahead_ms;
  _Atomic int64_t uptime_ahead_ms;
  // Zero stands for the boot of the real machine.
  _Atomic uint64_t boot_id;
} *clocks;

static void add_ms(struct timespec *t, int64_t ms) {
  int64_t ns = t->tv_nsec + ms % 1000 * 1000000 + 1000000000;
  t->tv_sec += ms / 1000 + ns / 1000000000 - 1;
  t->tv_nsec = ns % 1000000000;
}

int clock_gettime(clockid_t id, struct timespec *t) {
  int failed = syscall(SYS_clock_gettime, id, t);
  if (failed || !clocks) return failed;
  if (id == CLOCK_REALTIME) add_ms(t, clocks->date_ahead_ms);
  if (id == CLOCK_MONOTONIC || id == CLOCK_BOOTTIME) add_ms(t, clocks->uptime_ahead_ms);
  return 0;
}

// The kernel knows nothing of skipped time, so this thread fires the timerfds after each skip. The
// gateway then sees by its clock which of its timers are due.
static void *fire_timers(void *unused) {
  sigset_t all;
  sigfillset(&all);
  pthread_sigmask(SIG_BLOCK, &all, 0);
  for (int64_t known_ms = clocks->uptime_ahead_ms;; usleep(5000)) {
    if (known_ms == clocks->uptime_ahead_ms) continue;
    known_ms = clocks->uptime_ahead_ms;
    // They are opened during the start, before any client's socket.
    for (int fd = 0; fd < 256; fd++) {
      struct itimerspec times;
      if (timerfd_gettime(fd, &times)) continue;
      times.it_value = (struct timespec){.tv_nsec = 1};
      timerfd_settime(fd, 0, &times, 0);
    }
  }
  return unused;
}

// Rust's standard library opens every file with this function.
int open64(const char *path, int flags, ...) {
  va_list rest;
  va_start(rest, flags);
  mode_t mode = va_arg(rest, mode_t);
  va_end(rest);
  uint64_t id = clocks ? clocks->boot_id : 0;
  if (!id || strcmp(path, "/proc/sys/kernel/random/boot_id")) {
    int (*next)(const char *, int, ...) = dlsym(RTLD_NEXT, "open64");
    return next(path, flags, mode);
  }
  // Only the gateway reads the boot id. A program that starts it gets no thread.
  static atomic_flag has_thread = ATOMIC_FLAG_INIT;
  pthread_t thread;
  if (!atomic_flag_test_and_set(&has_thread)) pthread_create(&thread, 0, fire_timers, 0);
  int fd = memfd_create("boot_id", MFD_CLOEXEC);
  dprintf(fd, "%08x-%04x-%04x-8000-000000000000\n", (uint32_t)(id >> 32), (uint16_t)(id >> 16),
          (uint16_t)id);
  lseek(fd, 0, SEEK_SET);
  return fd;
}

#ifdef __x86_64__
// Rust waits until a moment, which the kernel has to get by its own clock.
long syscall(long number, ...) {
  long a[6];
  va_list rest;
  va_start(rest, number);
  for (int i = 0; i < 6; i++) a[i] = va_arg(rest, long);
  va_end(rest);
  struct timespec until;
  if (clocks && number == SYS_futex && a[3] && (a[1] & ~FUTEX_PRIVATE_FLAG) == FUTEX_WAIT_BITSET) {
    until = *(struct timespec *)a[3];
    add_ms(&until, -clocks->uptime_ahead_ms);
    if (until.tv_sec < 0) until.tv_sec = 0;
    a[3] = (long)&until;
  }
  register long r10 __asm__("r10") = a[3], r8 __asm__("r8") = a[4], r9 __asm__("r9") = a[5];
  __asm__ volatile("syscall"
                   : "+a"(number)
                   : "D"(a[0]), "S"(a[1]), "d"(a[2]), "r"(r10), "r"(r8), "r"(r9)
                   : "rcx", "r11", "memory");
  if (number >= 0 || number <= -4096) return number;
  errno = -number;
  return -1;
}

// rustix calls the vDSO without libc, so this process's private copy of it gets a jump to ours.
static void redirect_vdso() {
  void *vdso = dlopen("linux-vdso.so.1", RTLD_LAZY | RTLD_NOLOAD);
  void *entry = dlsym(vdso, "__vdso_clock_gettime");
  int (*ours)(clockid_t, struct timespec *) = clock_gettime;
  // mov rax, ours; jmp rax
  unsigned char jump[12] = {0x48, 0xb8, [10] = 0xff, 0xe0};
  memcpy(jump + 2, &ours, sizeof ours);
  long memory = syscall(SYS_openat, AT_FDCWD, "/proc/self/mem", O_RDWR | O_CLOEXEC);
  if (syscall(SYS_pwrite64, memory, jump, sizeof jump, entry) != sizeof jump) {
    perror("clock.c cannot redirect the vDSO");
    abort();
  }
  syscall(SYS_close, memory);
}
#else
static void redirect_vdso() {
  fputs("clock.c moves the time since boot only on x86-64\n", stderr);
  abort();
}
#endif

[[gnu::constructor]] static void begin() {
  const char *path = getenv("EDGE_CLOCK");
  int fd = path ? open(path, O_RDONLY | O_CLOEXEC) : -1;
  if (fd < 0) return;
  void *page = mmap(0, sizeof *clocks, PROT_READ, MAP_SHARED, fd, 0);
  close(fd);
  if (page == MAP_FAILED) abort();
  clocks = page;
  if (clocks->boot_id) redirect_vdso();
}
