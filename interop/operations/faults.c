// A preloaded library that delays a process's syncs and shifts its wall clock. The test changes both at run time,
// through the file that FAULTS_FILE names.
#define _GNU_SOURCE
#include <dlfcn.h>
#include <fcntl.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/mman.h>
#include <sys/syscall.h>
#include <time.h>
#include <unistd.h>

#define POLL_INTERVAL_MS 10

// The layout is that of `Faults` in node.py.
static const volatile struct {
    int64_t sync_delay_ms;
    int64_t clock_offset_s;
} *faults;

static int (*real_clock_gettime)(clockid_t, struct timespec *);

__attribute__((constructor)) static void map_faults(void) {
    *(void **)&real_clock_gettime = dlsym(RTLD_NEXT, "clock_gettime");

    const char *path = getenv("FAULTS_FILE");
    if (!path) abort();

    int file = open(path, O_RDONLY);
    faults = mmap(NULL, sizeof *faults, PROT_READ, MAP_SHARED, file, 0);
    if (faults == MAP_FAILED) abort();
    close(file);
}

// The delay is read again in each round, so that a hung sync continues when the test resets it.
static int delayed_sync(long call, int file) {
    for (int64_t waited_ms = 0; waited_ms < faults->sync_delay_ms; waited_ms += POLL_INTERVAL_MS) {
        usleep(POLL_INTERVAL_MS * 1000);
    }
    return syscall(call, file);
}

int fsync(int file) { return delayed_sync(SYS_fsync, file); }

int fdatasync(int file) { return delayed_sync(SYS_fdatasync, file); }

int clock_gettime(clockid_t clock, struct timespec *time) {
    // An allocator may read the clock before the constructor has run.
    if (!faults) return syscall(SYS_clock_gettime, clock, time);

    int result = real_clock_gettime(clock, time);
    if (result == 0 && (clock == CLOCK_REALTIME || clock == CLOCK_REALTIME_COARSE)) {
        time->tv_sec += faults->clock_offset_s;
    }
    return result;
}
