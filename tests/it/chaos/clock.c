// A library for LD_PRELOAD that shows a program the clocks of clock.rs.
//
// TEST_CLOCK_SKIPPED names a file with the time that all clocks have skipped, and TEST_CLOCK_ERROR
// one with the error of this machine's wall clock. The timeouts of epoll, futexes and condition
// variables count skipped time too. SIGURG tells the program that time has been skipped.
//
// libfaketime cannot do this. It passes the deadline of a futex to the kernel unchanged, so that a
// wait of a second lasts as long as all the time that was skipped before it.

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
#include <sys/epoll.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define MILLISECOND 1000000LL
#define SECOND 1000000000LL

// A thread that misses the signal, because it is just falling asleep, is late by at most this long.
#define MAX_SLEEP (500 * MILLISECOND)

// The monotonic clock stays below this many seconds, and the wall clock is above it.
#define MIN_WALL_SECONDS 1000000000

#define MAX_SLEEPERS 1024

// The writer fills the unused slot and then changes the index, so no reader sees half a number.
struct offset {
    _Atomic int64_t index;
    _Atomic int64_t nanoseconds[2];
};

// A thread in a wait with a timeout.
struct sleeper {
    _Atomic pid_t thread;
    _Atomic int64_t deadline;
};

// The allocator reads the clock before the files are mapped.
static struct offset zero;
static struct offset *skipped = &zero;
static struct offset *wall_error = &zero;

static struct sleeper sleepers[MAX_SLEEPERS];

// Returns the C library's function that one of this file replaces.
#define REAL(name)                                   \
    ({                                               \
        static __typeof__(name) *_Atomic function;   \
        if (!function) {                             \
            function = dlsym(RTLD_NEXT, #name);      \
        }                                            \
        function;                                    \
    })

static int64_t read_offset(struct offset *offset) {
    return offset->nanoseconds[offset->index];
}

static int64_t to_nanoseconds(const struct timespec *time) {
    // A longer wait never ends, and would overflow.
    if (time->tv_sec > INT32_MAX) {
        return INT32_MAX * SECOND;
    }
    return time->tv_sec * SECOND + time->tv_nsec;
}

static struct timespec to_timespec(int64_t nanoseconds) {
    return (struct timespec){nanoseconds / SECOND, nanoseconds % SECOND};
}

int clock_gettime(clockid_t clock, struct timespec *time) {
    int result = REAL(clock_gettime)(clock, time);
    if (result != 0) {
        return result;
    }

    int64_t now = time->tv_sec * SECOND + time->tv_nsec;
    switch (clock) {
    case CLOCK_REALTIME:
    case CLOCK_REALTIME_COARSE:
        *time = to_timespec(now + read_offset(skipped) + read_offset(wall_error));
        break;
    case CLOCK_MONOTONIC:
    case CLOCK_MONOTONIC_COARSE:
    case CLOCK_MONOTONIC_RAW:
    case CLOCK_BOOTTIME:
        *time = to_timespec(now + read_offset(skipped));
        break;
    }
    return 0;
}

static int64_t monotonic_now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return to_nanoseconds(&time);
}

static struct sleeper *begin_sleep(int64_t deadline) {
    static __thread pid_t thread __attribute__((tls_model("initial-exec")));
    if (thread == 0) {
        thread = gettid();
    }

    for (int i = 0; i < MAX_SLEEPERS; i++) {
        pid_t unused = 0;
        if (atomic_compare_exchange_strong(&sleepers[i].thread, &unused, thread)) {
            sleepers[i].deadline = deadline;
            return &sleepers[i];
        }
    }
    fputs("the test's clock has too many sleeping threads\n", stderr);
    abort();
}

// Returns how long the thread may sleep before it reads the clock again.
static int64_t next_sleep(struct sleeper *sleeper) {
    int64_t left = sleeper->deadline - monotonic_now();
    if (left < 0) {
        return 0;
    }
    return left < MAX_SLEEP ? left : MAX_SLEEP;
}

int epoll_wait(int epoll, struct epoll_event *events, int max_events, int milliseconds) {
    if (milliseconds <= 0) {
        return REAL(epoll_wait)(epoll, events, max_events, milliseconds);
    }

    struct sleeper *sleeper = begin_sleep(monotonic_now() + milliseconds * MILLISECOND);
    int result;
    do {
        int timeout = (next_sleep(sleeper) + MILLISECOND - 1) / MILLISECOND;
        result = REAL(epoll_wait)(epoll, events, max_events, timeout);
    } while (result == 0 && next_sleep(sleeper) > 0);

    sleeper->thread = 0;
    return result;
}

static long wait_for_futex(long address, long flags, long expected, int64_t deadline) {
    struct sleeper *sleeper = begin_sleep(deadline);
    long result;
    do {
        struct timespec timeout = to_timespec(next_sleep(sleeper));
        result = REAL(syscall)(SYS_futex, address, FUTEX_WAIT | flags, expected, &timeout);
    } while (result == -1 && errno == ETIMEDOUT && next_sleep(sleeper) > 0);

    sleeper->thread = 0;
    return result;
}

// Rust's standard library and parking_lot wait for futexes through this function.
long syscall(long number, ...) {
    long arg[6];
    va_list list;
    va_start(list, number);
    for (int i = 0; i < 6; i++) {
        arg[i] = va_arg(list, long);
    }
    va_end(list);

    if (number == SYS_futex) {
        int flags = arg[1] & FUTEX_PRIVATE_FLAG;
        int operation = arg[1] & ~FUTEX_PRIVATE_FLAG;
        const struct timespec *timeout = (const struct timespec *)arg[3];
        if (operation == FUTEX_WAIT_BITSET && timeout) {
            return wait_for_futex(arg[0], flags, arg[2], to_nanoseconds(timeout));
        }
        if (operation == FUTEX_WAIT && timeout) {
            return wait_for_futex(arg[0], flags, arg[2], monotonic_now() + to_nanoseconds(timeout));
        }
    }
    return REAL(syscall)(number, arg[0], arg[1], arg[2], arg[3], arg[4], arg[5]);
}

// The allocator's background thread waits in this function. If it overslept, freed memory would
// never return to the system. A condition variable does not tell which clock its deadline is for.
int pthread_cond_timedwait(pthread_cond_t *condition, pthread_mutex_t *mutex,
                           const struct timespec *deadline) {
    struct timespec now;
    clock_gettime(deadline->tv_sec > MIN_WALL_SECONDS ? CLOCK_REALTIME : CLOCK_MONOTONIC, &now);
    int64_t left = to_nanoseconds(deadline) - to_nanoseconds(&now);
    if (left <= 0) {
        return ETIMEDOUT;
    }

    REAL(clock_gettime)(CLOCK_MONOTONIC, &now);
    struct timespec end = to_timespec(to_nanoseconds(&now) + (left < MAX_SLEEP ? left : MAX_SLEEP));
    int result = pthread_cond_clockwait(condition, mutex, CLOCK_MONOTONIC, &end);

    // An early end is a spurious wakeup, which every caller must expect.
    return result == ETIMEDOUT && left > MAX_SLEEP ? 0 : result;
}

// Passes the test's signal on to the threads whose deadline has come, which interrupts their waits.
static void wake_sleepers(int signal, siginfo_t *info, void *context) {
    (void)context;
    if (info->si_code == SI_TKILL) {
        return;
    }

    int saved_errno = errno;
    int64_t now = monotonic_now();
    for (int i = 0; i < MAX_SLEEPERS; i++) {
        pid_t thread = sleepers[i].thread;
        if (thread != 0 && sleepers[i].deadline <= now) {
            tgkill(getpid(), thread, signal);
        }
    }
    errno = saved_errno;
}

static struct offset *map_offset(const char *variable) {
    int file = open(getenv(variable), O_RDONLY);
    struct offset *offset = mmap(NULL, sizeof *offset, PROT_READ, MAP_SHARED, file, 0);
    if (offset == MAP_FAILED) {
        perror(variable);
        abort();
    }

    close(file);
    return offset;
}

__attribute__((constructor)) static void start(void) {
    skipped = map_offset("TEST_CLOCK_SKIPPED");
    wall_error = map_offset("TEST_CLOCK_ERROR");

    // A signal handler must not be the first to look up the real function.
    monotonic_now();
    struct sigaction action = {.sa_sigaction = wake_sleepers, .sa_flags = SA_SIGINFO | SA_RESTART};
    sigaction(SIGURG, &action, NULL);
}
