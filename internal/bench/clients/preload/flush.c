// Preloaded into a server, this gives it a disk of its own whose flush takes 1 ms. Nothing becomes durable.
#include <errno.h>
#include <sys/prctl.h>
#include <time.h>

int fdatasync(int fd) {
	struct timespec left = {0, 1000000};
	(void)fd;
	prctl(PR_SET_TIMERSLACK, 1000);
	while (nanosleep(&left, &left) && errno == EINTR) {}
	return 0;
}

int fsync(int fd) { return fdatasync(fd); }
