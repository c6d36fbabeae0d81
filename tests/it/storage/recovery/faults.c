/* Faults for a program under test, loaded with LD_PRELOAD.
 *
 * FAULT_KILL_AT=N      kills the process before its N-th change of a directory or sync.
 * FAULT_META_OF=END    fails writes of LMDB's meta pages to the file whose path ends with END,
 * FAULT_WHILE=PATH     as long as PATH exists.
 */
#define _GNU_SOURCE
#include <dlfcn.h>
#include <errno.h>
#include <fcntl.h>
#include <signal.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

#define REAL(name) ((__typeof__(&name))dlsym(RTLD_NEXT, #name))

static void step(void) {
    static int n_steps;
    const char *last = getenv("FAULT_KILL_AT");
    if (last && ++n_steps == atoi(last)) kill(getpid(), SIGKILL);
}

int rename(const char *from, const char *to) { step(); return REAL(rename)(from, to); }
int linkat(int a, const char *from, int b, const char *to, int flags) { step(); return REAL(linkat)(a, from, b, to, flags); }
int unlink(const char *path) { step(); return REAL(unlink)(path); }
int unlinkat(int at, const char *path, int flags) { step(); return REAL(unlinkat)(at, path, flags); }
int mkdir(const char *path, mode_t mode) { step(); return REAL(mkdir)(path, mode); }
int rmdir(const char *path) { step(); return REAL(rmdir)(path); }
int fsync(int fd) { step(); return REAL(fsync)(fd); }

/* LMDB writes meta pages, and nothing else, through a descriptor with O_DSYNC. */
static int is_refused(int fd) {
    const char *end = getenv("FAULT_META_OF");
    if (!end || !(fcntl(fd, F_GETFL) & O_DSYNC) || access(getenv("FAULT_WHILE"), F_OK)) return 0;
    char link[40], path[4096];
    snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
    ssize_t n = readlink(link, path, sizeof path), n_end = strlen(end);
    errno = EIO;
    return n >= n_end && !memcmp(path + n - n_end, end, n_end);
}

ssize_t pwrite(int fd, const void *bytes, size_t n, off_t at) { return is_refused(fd) ? -1 : REAL(pwrite)(fd, bytes, n, at); }
ssize_t pwrite64(int fd, const void *bytes, size_t n, off64_t at) { return is_refused(fd) ? -1 : REAL(pwrite64)(fd, bytes, n, at); }
