/* Injects disk faults into one process through LD_PRELOAD. A fault is active while the working
   directory contains a file with its name. */
#define _GNU_SOURCE
#include <dirent.h>
#include <dlfcn.h>
#include <errno.h>
#include <sys/mman.h>
#include <sys/statvfs.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_active(const char *fault) { return access(fault, F_OK) == 0; }

/* Applies the delays, and returns true if the fsync must fail. */
static int inject(void) {
  while (is_active("fsync-hangs")) usleep(100000);
  if (is_active("fsync-slow")) sleep(1);
  if (!is_active("fsync-fails")) return 0;
  errno = EIO;
  return 1;
}

int fsync(int file) { return inject() ? -1 : syscall(SYS_fsync, file); }

int fdatasync(int file) { return inject() ? -1 : syscall(SYS_fdatasync, file); }

int msync(void *start, size_t len, int flags) {
  return (flags & MS_SYNC) && inject() ? -1 : syscall(SYS_msync, start, len, flags);
}

/* Returns the usage of a disk that each file of the log fills by 5%. */
static int small_disk_percent(void) {
  int percent = 50;
  DIR *log = opendir("store/commitlog");
  if (!log) return percent;
  for (struct dirent *entry; (entry = readdir(log));) {
    if (entry->d_name[0] != '.' && percent < 95) percent += 5;
  }
  closedir(log);
  return percent;
}

/* The usage is also fixed without a fault, so that the host's disk raises no alert. */
int statvfs(const char *path, struct statvfs *stats) {
  int (*original)(const char *, struct statvfs *) = dlsym(RTLD_NEXT, "statvfs");
  if (original(path, stats) != 0) return -1;
  int percent_used = is_active("disk-full") ? 95 : is_active("disk-filling") ? 82 : 50;
  if (is_active("disk-small")) percent_used = small_disk_percent();
  stats->f_bfree = stats->f_bavail = stats->f_blocks * (100 - percent_used) / 100;
  return 0;
}
