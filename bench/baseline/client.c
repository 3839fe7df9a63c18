/* client PORT REQUEST_BYTES CONNECTIONS SECONDS: a closed-loop client, one request in flight per connection.
 *
 * Prints the number of responses, the elapsed seconds, its own CPU seconds, and p50, p99 and p99.9 in microseconds. */

#include <time.h>

#include "baseline.h"

enum { SLOWEST_US = 1000000 };
static uint32_t took[SLOWEST_US + 1];       /* histogram of latencies in microseconds */
static long responses;

static double seconds_of(clockid_t clock) {
    struct timespec now;
    must(clock_gettime(clock, &now));
    return now.tv_sec + now.tv_nsec / 1e9;
}

static int quantile_us(double share) {
    int us = 0;
    for (long faster = took[0]; faster < share * responses;)
        faster += took[++us];
    return us;
}

int main(int count, char **arguments) {
    static char request[REQUEST_LIMIT];
    if (count != 5)
        return 2;
    int request_bytes = atoi(arguments[2]), connections = atoi(arguments[3]);
    if (request_bytes > REQUEST_LIMIT || connections > CONNECTIONS) {
        fprintf(stderr, "the limits are %d connections and %d bytes per request\n", CONNECTIONS, REQUEST_LIMIT);
        return 2;
    }
    memset(request, 'v', sizeof request);
    int sockets[CONNECTIONS], poller = must(epoll_create1(0));
    for (int i = 0; i < connections; i++)
        watch(poller, sockets[i] = connect_to(arguments[1]), i);

    double sent_at[CONNECTIONS], began = seconds_of(CLOCK_MONOTONIC), now = began, until = began + atof(arguments[4]);
    for (int i = 0; i < connections; i++) {
        sent_at[i] = began;
        must(write(sockets[i], request, request_bytes));
    }
    for (int in_flight = connections; in_flight;) {
        struct epoll_event events[CONNECTIONS];
        for (int event = 0, ready = epoll_wait(poller, events, CONNECTIONS, -1); event < ready; event++) {
            int i = events[event].data.fd;
            char response[sizeof RESPONSE];
            if (must(read(sockets[i], response, sizeof response)) != sizeof response)
                return 1;
            now = seconds_of(CLOCK_MONOTONIC);
            long us = (now - sent_at[i]) * 1e6;
            took[us < SLOWEST_US ? us : SLOWEST_US]++;
            responses++;
            sent_at[i] = now;
            if (now < until)
                must(write(sockets[i], request, request_bytes));
            else
                in_flight--;
        }
    }
    printf("%ld %f %f %d %d %d\n", responses, now - began, seconds_of(CLOCK_PROCESS_CPUTIME_ID), quantile_us(0.5),
           quantile_us(0.99), quantile_us(0.999));
    return 0;
}
