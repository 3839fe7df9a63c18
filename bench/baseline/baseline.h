/* What the three programs of the floor share: sockets on 127.0.0.1, and a log. Any failure ends the program.
 *
 * A request is as many bytes as a key and its value, and nobody looks at them. The log is those bytes, one request
 * after the other. An acknowledgement says how many of them a follower has on its disk. The answer is that of Redis,
 * so that its tool can be the client, too. */

#include <fcntl.h>
#include <netinet/in.h>
#include <netinet/tcp.h>
#include <stdint.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>
#include <sys/epoll.h>
#include <unistd.h>

enum {
    CONNECTIONS = 256,          /* at most; each has one request in flight */
    REQUEST_LIMIT = 4096,       /* bytes */
    BATCH_LIMIT = CONNECTIONS * REQUEST_LIMIT,
    LOG_BYTES = 64 << 20,
    PAGE_BYTES = 4096,
};

static const char ANSWER[5] = "+OK\r\n";

#define must(call) succeeded((call), #call)

static inline long succeeded(long result, const char *call) {
    if (result < 0) {
        perror(call);
        exit(1);
    }
    return result;
}

static inline struct sockaddr_in loopback(const char *port) {
    return (struct sockaddr_in){
        .sin_family = AF_INET, .sin_port = htons(atoi(port)), .sin_addr.s_addr = htonl(INADDR_LOOPBACK)};
}

/* A socket that sends at once, as do those that it accepts. */
static inline int prompt_socket(void) {
    int fd = must(socket(AF_INET, SOCK_STREAM, 0)), yes = 1;
    must(setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes));
    must(setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes));
    return fd;
}

/* Listen, and say so. */
static inline int listen_on(const char *port) {
    struct sockaddr_in address = loopback(port);
    int fd = prompt_socket();
    must(bind(fd, (struct sockaddr *)&address, sizeof address));
    must(listen(fd, CONNECTIONS));
    fputs("listening\n", stderr);
    return fd;
}

static inline int connect_to(const char *port) {
    struct sockaddr_in address = loopback(port);
    int fd = prompt_socket();
    must(connect(fd, (struct sockaddr *)&address, sizeof address));
    return fd;
}

/* Have `poller` report `name` whenever `fd` can be read. */
static inline void watch(int poller, int fd, int name) {
    must(epoll_ctl(poller, EPOLL_CTL_ADD, fd, &(struct epoll_event){.events = EPOLLIN, .data.fd = name}));
}

/* A file of zeros, so that a sync has no metadata to write. Page by page, so that the kernel caches it that way. */
static inline int create_log(const char *path) {
    static const char zeros[PAGE_BYTES];
    int fd = must(open(path, O_WRONLY | O_CREAT | O_EXCL, 0600));
    for (int written = 0; written < LOG_BYTES + BATCH_LIMIT;)
        written += must(write(fd, zeros, sizeof zeros));
    must(fsync(fd));
    return fd;
}

/* Write and sync. The log begins again at its end, as one whose files are used again. */
static inline void make_durable(int log, uint64_t position, const char *bytes, size_t count) {
    for (size_t written = 0; written < count;)
        written += must(pwrite(log, bytes + written, count - written, position % LOG_BYTES + written));
    must(fdatasync(log));
}
