// A library for LD_PRELOAD. While the file TRIGGER exists, each write to InnoDB's redo log hangs before it has any effect.
#define _GNU_SOURCE
#include <stdio.h>
#include <string.h>
#include <sys/syscall.h>
#include <unistd.h>

static int is_redo_log(int fd) {
	char link[32], path[4096] = "";
	snprintf(link, sizeof link, "/proc/self/fd/%d", fd);
	return readlink(link, path, sizeof path - 1) > 0 && (strstr(path, "/ib_logfile") || strstr(path, "/#ib_redo"));
}

ssize_t pwrite64(int fd, const void *data, size_t size, off64_t at) {
	while (access(TRIGGER, F_OK) == 0 && is_redo_log(fd)) {
		sleep(1);
	}
	return syscall(SYS_pwrite64, fd, data, size, at);
}

ssize_t pwrite(int fd, const void *data, size_t size, off_t at) { return pwrite64(fd, data, size, at); }
