// Makes the last sync of a queue segment that is being written fail after 2 s, when loaded with
// LD_PRELOAD.
#include <errno.h>
#include <limits.h>
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

int fsync(int descriptor) {
    char link[32];
    char path[PATH_MAX] = "";
    snprintf(link, sizeof link, "/proc/self/fd/%d", descriptor);

    if (readlink(link, path, sizeof path - 1) > 0 && strstr(path, "/.sealing")) {
        sleep(2);
        errno = EIO;
        return -1;
    }
    return syscall(SYS_fsync, descriptor);
}
