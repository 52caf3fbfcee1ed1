// Makes the disk of a process fail, when it is loaded by LD_PRELOAD: see disk.rs.
#define _GNU_SOURCE
#include <errno.h>
#include <stdlib.h>
#include <sys/stat.h>
#include <sys/syscall.h>
#include <unistd.h>

// The present fault is the target of a symbolic link: its kind, and for a slow disk the milliseconds.
static char fault(int *millis) {
    const char *link = getenv("CLUSTER_TEST_DISK");
    char target[16] = {0};
    if (link == NULL || readlink(link, target, sizeof target - 1) < 0) return 0;
    *millis = atoi(target + 1);
    return target[0];
}

static int is_full(int fd) {
    struct stat file;
    int millis;
    if (fd <= STDERR_FILENO || fstat(fd, &file) != 0 || !S_ISREG(file.st_mode) || fault(&millis) != 'f') return 0;
    errno = ENOSPC;
    return 1;
}

static int sync_with(long call, int fd) {
    int millis;
    switch (fault(&millis)) {
        case 'e': errno = EIO; return -1;
        case 's': usleep(millis * 1000);
    }
    return syscall(call, fd);
}

ssize_t write(int fd, const void *bytes, size_t count) {
    return is_full(fd) ? -1 : syscall(SYS_write, fd, bytes, count);
}

int fsync(int fd) { return sync_with(SYS_fsync, fd); }

int fdatasync(int fd) { return sync_with(SYS_fdatasync, fd); }
