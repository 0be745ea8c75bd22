// Makes every sync of a queue segment that is being written take 100 ms longer, when loaded with
// LD_PRELOAD. The logs keep the full speed of the disk.
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

#define DELAY_MICROS 100000

int fdatasync(int descriptor) {
    char link[32];
    char path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);

    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/.sealing")) {
        usleep(DELAY_MICROS);
    }
    return syscall(SYS_fdatasync, descriptor);
}
