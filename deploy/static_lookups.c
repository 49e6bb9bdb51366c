/* Keeps a static program from loading the host's modules for name lookups. The Dockerfile and deploy/release link it
 * into each program.
 *
 * The C library has only the sources `files` and `dns` built in. It loads any other source in /etc/nsswitch.conf, such as
 * `resolve` or `myhostname`, as a shared library, together with the host's own C library. If the two C libraries have
 * different versions, the program crashes.
 */
#include <nss.h>
#include <stdbool.h>
#include <stdio.h>
#include <stdlib.h>
#include <string.h>

#define SEPARATORS " \t\r\n:"

/* Returns whether the line gives host names a source that is not built in. Overwrites the line. */
static bool needs_module(char *line) {
    /* Actions, as in [NOTFOUND=return], are not sources. */
    bool is_action = false;
    for (char *at = line; *at != '\0'; at++) {
        bool is_end = *at == ']';
        is_action = is_action || *at == '[';
        if (is_action) *at = ' ';
        if (is_end) is_action = false;
    }
    char *rest;
    const char *word = strtok_r(line, SEPARATORS, &rest);
    if (word == NULL || strcmp(word, "hosts") != 0) return false;
    while ((word = strtok_r(NULL, SEPARATORS, &rest)) != NULL) {
        if (strcmp(word, "files") != 0 && strcmp(word, "dns") != 0) return true;
    }
    return false;
}

/* Runs before main, and so before any thread. */
__attribute__((constructor)) static void use_built_in_sources(void) {
    FILE *file = fopen("/etc/nsswitch.conf", "re");
    if (file == NULL) return;
    char *line = NULL;
    size_t capacity = 0;
    while (getline(&line, &capacity, file) != -1) {
        if (needs_module(line)) __nss_configure_lookup("hosts", "files dns");
    }
    free(line);
    fclose(file);
}
