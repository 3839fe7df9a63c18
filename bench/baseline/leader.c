/* leader PORT LOG REQUEST_BYTES FOLLOWER_PORT FOLLOWER_PORT: responds once a request is durable on two of three nodes.
 *
 * The requests of one event-loop iteration form a batch, which goes to both followers and to the local log thread. */

#include <pthread.h>
#include <sys/eventfd.h>

#include "baseline.h"

static size_t request_bytes;
static int log_fd, synced_fd;

/* Data queued by the event loop for the log thread. */
static pthread_mutex_t lock = PTHREAD_MUTEX_INITIALIZER;
static pthread_cond_t changed = PTHREAD_COND_INITIALIZER;
static char queued[BATCH_LIMIT];
static size_t queued_bytes;

/* Clients waiting for a response, in log order. */
static int waiting[CONNECTIONS];
static uint64_t received, responded;

/* Run the log thread, which adds the number of bytes synced to the eventfd `synced_fd`. */
static void *write_log(void *unused) {
    static char batch[BATCH_LIMIT];
    for (uint64_t position = 0, count;; position += count) {
        pthread_mutex_lock(&lock);
        while (!queued_bytes)
            pthread_cond_wait(&changed, &lock);
        memcpy(batch, queued, count = queued_bytes);
        queued_bytes = 0;
        pthread_mutex_unlock(&lock);
        pthread_cond_signal(&changed);
        make_durable(log_fd, position, batch, count);
        must(eventfd_write(synced_fd, count));
    }
    return unused;
}

static void queue_for_log(const char *batch, size_t count) {
    pthread_mutex_lock(&lock);
    while (queued_bytes + count > sizeof queued)
        pthread_cond_wait(&changed, &lock);
    memcpy(queued + queued_bytes, batch, count);
    queued_bytes += count;
    pthread_mutex_unlock(&lock);
    pthread_cond_signal(&changed);
}

static uint64_t read_number(int fd) {
    uint64_t number;
    if (must(read(fd, &number, sizeof number)) != sizeof number)
        exit(1);
    return number;
}

/* Read a client's request into the batch. Returns its size, or 0 on disconnect or a request of the wrong size. */
static size_t read_request(int client, char *into) {
    if (must(read(client, into, request_bytes)) != (long)request_bytes)
        return must(close(client));
    waiting[received++ % CONNECTIONS] = client;
    return request_bytes;
}

static void respond_to_committed(const uint64_t durable[3]) {
    for (; responded < received; responded++) {
        uint64_t end = (responded + 1) * request_bytes;
        if ((durable[0] >= end) + (durable[1] >= end) + (durable[2] >= end) < 2)
            return;
        must(write(waiting[responded % CONNECTIONS], RESPONSE, sizeof RESPONSE));
    }
}

int main(int count, char **arguments) {
    static char batch[BATCH_LIMIT];
    if (count != 6)
        return 2;
    log_fd = create_log(arguments[2]);
    request_bytes = atoi(arguments[3]);
    synced_fd = must(eventfd(0, 0));
    int followers[2] = {connect_to(arguments[4]), connect_to(arguments[5])};
    int listener = listen_on(arguments[1]), poller = must(epoll_create1(0));
    int sources[4] = {followers[0], followers[1], synced_fd, listener};
    for (int i = 0; i < 4; i++)
        watch(poller, sources[i], sources[i]);
    pthread_t thread;
    must(-pthread_create(&thread, NULL, write_log, NULL));

    for (uint64_t durable[3] = {0};; respond_to_committed(durable)) {
        struct epoll_event events[CONNECTIONS];
        size_t batch_bytes = 0;
        for (int i = 0, ready = epoll_wait(poller, events, CONNECTIONS, -1); i < ready; i++) {
            int fd = events[i].data.fd;
            if (fd == listener) {
                int client = must(accept(listener, NULL, NULL));
                watch(poller, client, client);
            } else if (fd == followers[0] || fd == followers[1]) {
                durable[fd == followers[1]] = read_number(fd);
            } else if (fd == synced_fd) {
                durable[2] += read_number(fd);
            } else {
                batch_bytes += read_request(fd, batch + batch_bytes);
            }
        }
        if (batch_bytes) {
            must(write(followers[0], batch, batch_bytes));
            must(write(followers[1], batch, batch_bytes));
            queue_for_log(batch, batch_bytes);
        }
    }
}
