// delay-link NET_A NET_B MICROSECONDS: connects two network namespaces with a point-to-point link,
// `link0`, that delays each packet by that time in both directions. It does not need netem.
#define _GNU_SOURCE
#include <err.h>
#include <fcntl.h>
#include <linux/if.h>
#include <linux/if_tun.h>
#include <poll.h>
#include <sched.h>
#include <stdint.h>
#include <stdlib.h>
#include <sys/ioctl.h>
#include <sys/prctl.h>
#include <time.h>
#include <unistd.h>

enum { SLOTS = 1024, MTU = 65536 };

// One queue serves both directions: the delay is the same, so packets are due in order.
static struct packet {
    int64_t due;
    int to;
    ssize_t size;
    char bytes[MTU];
} queue[SLOTS];

static int64_t now(void) {
    struct timespec time;
    clock_gettime(CLOCK_MONOTONIC, &time);
    return time.tv_sec * 1000000000LL + time.tv_nsec;
}

static int open_end(const char *namespace) {
    struct ifreq request = {.ifr_name = "link0", .ifr_flags = IFF_TUN | IFF_NO_PI};
    if (setns(open(namespace, O_RDONLY), CLONE_NEWNET)) err(1, "%s", namespace);
    int end = open("/dev/net/tun", O_RDWR | O_NONBLOCK);
    if (end < 0 || ioctl(end, TUNSETIFF, &request)) err(1, "/dev/net/tun");
    return end;
}

int main(int count, char **words) {
    if (count != 4) errx(2, "usage: delay-link NET_A NET_B MICROSECONDS");
    struct pollfd ends[2] = {{open_end(words[1]), POLLIN, 0}, {open_end(words[2]), POLLIN, 0}};
    int64_t delay = atoll(words[3]) * 1000;
    prctl(PR_SET_TIMERSLACK, 1);
    for (uint64_t head = 0, tail = 0;;) {
        for (; head < tail && queue[head % SLOTS].due <= now(); head++) {
            struct packet *packet = &queue[head % SLOTS];
            if (write(packet->to, packet->bytes, packet->size) < 0) warn("dropped a packet");
        }
        if (head == tail) head = tail = 0; // reuse the slots that are in the CPU cache
        int64_t left = head < tail ? queue[head % SLOTS].due - now() : 1000000000;
        if (left < 0) left = 0;
        struct timespec wait = {left / 1000000000, left % 1000000000};
        if (ppoll(ends, tail - head < SLOTS ? 2 : 0, &wait, NULL) <= 0) continue;
        for (int side = 0; side < 2; side++) {
            if (!(ends[side].revents & POLLIN) || tail - head == SLOTS) continue;
            struct packet *packet = &queue[tail % SLOTS];
            if ((packet->size = read(ends[side].fd, packet->bytes, MTU)) <= 0) continue;
            packet->due = now() + delay;
            packet->to = ends[1 - side].fd;
            tail++;
        }
    }
}
