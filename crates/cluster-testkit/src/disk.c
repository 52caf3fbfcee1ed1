// Makes the disk of a process fail, when it is loaded by LD_PRELOAD: see disk.rs.
#define _GNU_SOURCE
#include <errno.h>
#include <fcntl.h>
#include <stdio.h>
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

// The present fault, if this is a file on a disk.
static char fault_of(int fd) {
    struct stat file;
    int millis;
    return fd > STDERR_FILENO && fstat(fd, &file) == 0 && S_ISREG(file.st_mode) ? fault(&millis) : 0;
}

// The same, once the disk does not hang.
static char fault_after_hanging(int fd) {
    char kind;
    while ((kind = fault_of(fd)) == 'h') usleep(10000);
    return kind;
}

static int sync_with(long call, int fd) {
    int millis;
    fault_after_hanging(fd);
    switch (fault(&millis)) {
        case 'e': errno = EIO; return -1;
        case 's': usleep(millis * 1000);
    }
    return syscall(call, fd);
}

ssize_t write(int fd, const void *bytes, size_t count) {
    char kind = fault_after_hanging(fd);
    if (kind != 'f' && kind != 'F') return syscall(SYS_write, fd, bytes, count);
    errno = ENOSPC;
    return -1;
}

int rename(const char *from, const char *to) {
    int millis;
    if (fault(&millis) != 'F') return renameat(AT_FDCWD, from, AT_FDCWD, to);
    errno = ENOSPC;
    return -1;
}

ssize_t pread64(int fd, void *bytes, size_t count, off64_t at) {
    fault_after_hanging(fd);
    return syscall(SYS_pread64, fd, bytes, count, at);
}

int fsync(int fd) { return sync_with(SYS_fsync, fd); }

int fdatasync(int fd) { return sync_with(SYS_fdatasync, fd); }
