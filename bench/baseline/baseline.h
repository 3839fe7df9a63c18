/* Code shared by the three baseline programs: sockets on 127.0.0.1 and a log. Any failure exits the program.
 *
 * A request has the size of a key and its value, and is never parsed. The log is the concatenation of the requests.
 * An acknowledgement is the number of log bytes that are durable on a follower. The response is Redis's +OK, so that
 * redis-benchmark can also be the client. */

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
    CONNECTIONS = 256,          /* maximum; each has one request in flight */
    REQUEST_LIMIT = 4096,       /* bytes */
    BATCH_LIMIT = CONNECTIONS * REQUEST_LIMIT,
    LOG_BYTES = 64 << 20,
    PAGE_BYTES = 4096,
};

static const char RESPONSE[5] = "+OK\r\n";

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

/* Create a socket with TCP_NODELAY, which accepted sockets inherit. */
static inline int nodelay_socket(void) {
    int fd = must(socket(AF_INET, SOCK_STREAM, 0)), yes = 1;
    must(setsockopt(fd, IPPROTO_TCP, TCP_NODELAY, &yes, sizeof yes));
    must(setsockopt(fd, SOL_SOCKET, SO_REUSEADDR, &yes, sizeof yes));
    return fd;
}

/* Listen on the port, and print "listening" to signal readiness. */
static inline int listen_on(const char *port) {
    struct sockaddr_in address = loopback(port);
    int fd = nodelay_socket();
    must(bind(fd, (struct sockaddr *)&address, sizeof address));
    must(listen(fd, CONNECTIONS));
    fputs("listening\n", stderr);
    return fd;
}

static inline int connect_to(const char *port) {
    struct sockaddr_in address = loopback(port);
    int fd = nodelay_socket();
    must(connect(fd, (struct sockaddr *)&address, sizeof address));
    return fd;
}

/* Make `poller` report `name` whenever `fd` is readable. */
static inline void watch(int poller, int fd, int name) {
    must(epoll_ctl(poller, EPOLL_CTL_ADD, fd, &(struct epoll_event){.events = EPOLLIN, .data.fd = name}));
}

/* Create a zero-filled file, so that a sync has no metadata to write. Write it page by page, so that the kernel caches
 * it in single pages. */
static inline int create_log(const char *path) {
    static const char zeros[PAGE_BYTES];
    int fd = must(open(path, O_WRONLY | O_CREAT | O_EXCL, 0600));
    for (int written = 0; written < LOG_BYTES + BATCH_LIMIT;)
        written += must(write(fd, zeros, sizeof zeros));
    must(fsync(fd));
    return fd;
}

/* Write and sync. The log wraps around at its end, like a log that recycles its files. */
static inline void make_durable(int log, uint64_t position, const char *bytes, size_t count) {
    for (size_t written = 0; written < count;)
        written += must(pwrite(log, bytes + written, count - written, position % LOG_BYTES + written));
    must(fdatasync(log));
}
