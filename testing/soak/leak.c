// A preloaded library that leaks memory. Its thread allocates small blocks until they take as many bytes as the file in
// SOAK_LEAK_FILE has. leak.py sets that length, so the leak follows the run's work and not the clock.

#include <pthread.h>
#include <signal.h>
#include <stdlib.h>
#include <string.h>
#include <sys/stat.h>
#include <unistd.h>

// glibc adds one word to each block.
enum { CHUNK_BYTES = 64, BLOCK_BYTES = CHUNK_BYTES - sizeof(size_t), POLL_MICROSECONDS = 200000 };

// The compiler must not remove an allocation that nothing reads.
static void *volatile last_block;

static void *leak(void *path) {
    struct stat file;
    for (off_t leaked = 0;; usleep(POLL_MICROSECONDS)) {
        for (off_t due = stat(path, &file) == 0 ? file.st_size : 0; leaked < due; leaked += CHUNK_BYTES) {
            last_block = malloc(BLOCK_BYTES);
        }
    }
    return NULL;
}

__attribute__((constructor)) static void start(void) {
    // The node's hooks must not load this library.
    unsetenv("LD_PRELOAD");
    // The thread inherits this mask, so it takes none of the node's signals.
    sigset_t all, former;
    sigfillset(&all);
    pthread_sigmask(SIG_SETMASK, &all, &former);
    pthread_t thread;
    const char *path = getenv("SOAK_LEAK_FILE");
    if (!path || pthread_create(&thread, NULL, leak, strdup(path)) != 0) {
        abort();
    }
    pthread_sigmask(SIG_SETMASK, &former, NULL);
}
