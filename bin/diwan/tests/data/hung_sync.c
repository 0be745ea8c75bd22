// Blocks every sync of a process while the file named by HANG_FILE exists, when loaded with LD_PRELOAD.
#include <stdlib.h>
#include <sys/syscall.h>
#include <unistd.h>

static void wait_while_hung(void) {
    while (access(getenv("HANG_FILE"), F_OK) == 0) {
        usleep(50000);
    }
}

int fdatasync(int descriptor) {
    wait_while_hung();
    return syscall(SYS_fdatasync, descriptor);
}

int fsync(int descriptor) {
    wait_while_hung();
    return syscall(SYS_fsync, descriptor);
}
