/* follower PORT LOG: reads all available data, syncs it and acknowledges it. */

#include "baseline.h"

int main(int count, char **arguments) {
    static char batch[BATCH_LIMIT];
    if (count != 3)
        return 2;
    int log = create_log(arguments[2]);
    int leader = must(accept(listen_on(arguments[1]), NULL, NULL));
    uint64_t durable = 0;
    for (size_t received; (received = must(read(leader, batch, sizeof batch)));) {
        make_durable(log, durable, batch, received);
        durable += received;
        must(write(leader, &durable, sizeof durable));
    }
    return 0;
}
