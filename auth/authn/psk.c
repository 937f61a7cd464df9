/* psk.c - a store of users whose hash is the secret itself. */
#include "auth/authn/psk.h"

#include <errno.h>
#include <openssl/crypto.h>
#include <stdlib.h>

#include "auth/authn/user_store.h"
#include "broker/lib/base/log.h"

#define STORE "psk_authentication"

static size_t read_lines(FILE *f, const char *separator, struct user_store *to)
{
    char  *line = NULL;
    size_t room = 0, count = 0;

    for (ssize_t n; (n = getline(&line, &room, f)) >= 0;) {
        const char *split = strstr(line, separator);

        while (n > 0 && (line[n - 1] == '\n' || line[n - 1] == '\r'))
            line[--n] = '\0';
        if (!split || split == line || !split[strlen(separator)] || line[0] == '#')
            continue;
        (void)user_store_put(to, &(struct user){ .id = { line, (size_t)(split - line) }, .hash = view_of(split + strlen(separator)) },
                             true);
        count++;
    }
    if (line)
        OPENSSL_cleanse(line, room);
    free(line);
    return count;
}

void psk_load(struct conf *conf)
{
    const struct conf_psk *psk = &conf->psk_authentication;
    struct user_store     *fresh = user_store_get(STORE ".new");
    char                  *path = conf_expand_path(conf, psk->init_file);
    FILE                  *f = psk->enable && path[0] ? fopen(path, "re") : NULL;

    if (f) {
        size_t keys = read_lines(f, psk->separator, fresh);

        log_info(NULL, "psk_loaded file=%s keys=%zu", path, keys);
        (void)fclose(f);
    } else if (psk->enable && path[0]) {
        log_error(NULL, "psk_not_loaded file=%s reason=\"%s\"", path, strerror(errno));
    }
    if (f || !psk->enable)
        user_store_replace(user_store_get(STORE), fresh);
    free(path);
}

size_t psk_find(struct view identity, void *key, size_t size)
{
    struct buffer text;
    struct user   u;
    size_t        len = 0;

    buffer_init(&text);
    if (user_store_find(user_store_get(STORE), identity, &text, &u) && u.hash.len <= size) {
        memcpy(key, u.hash.p, u.hash.len);
        len = u.hash.len;
    }
    if (text.data)
        OPENSSL_cleanse(text.data, text.capacity);
    buffer_fini(&text);
    return len;
}
