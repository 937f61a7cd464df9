/* message_stamp.c - see message_stamp.h. */
#include "broker/lib/mqtt/message_stamp.h"

#include <inttypes.h>
#include <stdio.h>

#include "broker/lib/base/hash.h"
#include "broker/lib/base/random.h"

enum {
    STAMP_MARK = 0xFE,
    DIGIT_ZERO =
        0x40, /* no digit is a NUL or a space, which separate the fields of a sender, or the last byte of an annex */
    LOW_DIGITS = 9,       /* 63 bits of the nonce */
    HIGH_DIGITS = 7,      /* the time, and the nonce's top bit */
    STAMP_LEN = 1 + LOW_DIGITS + HIGH_DIGITS,
};

struct message_stamp message_stamp_new(uint64_t unix_ms)
{
    static _Thread_local uint64_t nonce;

    if (UNLIKELY(nonce == 0))
        nonce = random_u64() >> 1;
    return (struct message_stamp){ max_u64(unix_ms, 1), ++nonce };
}

static char *put_digits(char *to, uint64_t number, unsigned count)
{
#pragma GCC unroll 9
    for (unsigned i = 0; i < count; i++, number >>= 7)
        *to++ = (char)(DIGIT_ZERO + (number & 0x7f));
    return to;
}

static uint64_t read_digits(const char *from, unsigned count)
{
    uint64_t number = 0;

    while (count-- > 0)
        number = number << 7 | (((uint8_t)from[count] - (unsigned)DIGIT_ZERO) & 0x7f);
    return number;
}

size_t message_stamp_encode(struct message_stamp stamp, struct view sender, char out[static MESSAGE_STAMP_ROOM])
{
    unsigned separators = 0;
    char    *end = out;

    for (size_t at = view_find(sender, '\0'); at < sender.len; at += 1 + view_find(view_skip(sender, at + 1), '\0'))
        separators++;
    if (separators > 1 || sender.len + MESSAGE_STAMP_ROOM > UINT16_MAX)
        return 0;
    for (; separators < 2; separators++)
        *end++ = '\0';
    *end++ = (char)STAMP_MARK;
    end = put_digits(end, stamp.nonce, LOW_DIGITS);
    end = put_digits(end, stamp.time_ms << 1 | stamp.nonce >> 63, HIGH_DIGITS);
    return (size_t)(end - out);
}

struct message_stamp message_stamp_of(const struct message *m)
{
    struct view names = message_sender_bytes(m);
    const char *stamp;
    uint64_t    high;

    if (m->sender_len < names.len + 1 + STAMP_LEN)
        return (struct message_stamp){ 0, 0 };
    stamp = names.p + names.len + 1;
    if ((uint8_t)stamp[0] != STAMP_MARK || memchr(stamp, '\0', STAMP_LEN))    /* an address, or an annex */
        return (struct message_stamp){ 0, 0 };
    high = read_digits(stamp + 1 + LOW_DIGITS, HIGH_DIGITS);
    return (struct message_stamp){ high >> 1, high << 63 | read_digits(stamp + 1, LOW_DIGITS) };
}

struct message_id_text message_stamp_text(struct message_stamp stamp)
{
    struct message_id_text id;

    (void)snprintf(id.text, sizeof(id.text), "%016" PRIX64 "%016" PRIX64, stamp.time_ms * 1000, stamp.nonce);
    return id;
}

struct message_id_text message_id_of(const struct message *m)
{
    const struct view    parts[] = { message_sender_bytes(m), message_topic(m), message_payload(m) };
    struct message_stamp stamp = message_stamp_of(m);

    if (stamp.time_ms != 0)
        return message_stamp_text(stamp);
    stamp.time_ms = m->has_store_time ? message_stored_ms(m) : m->received_ms;
    for (size_t i = 0; i < ARRAY_LEN(parts); i++)
        stamp.nonce = hash_bytes_seeded(parts[i].p, parts[i].len, stamp.nonce);
    return message_stamp_text(stamp);
}

uint64_t message_first_unix_ms(const struct message *m)
{
    uint64_t time_ms = message_stamp_of(m).time_ms;

    return time_ms != 0 ? time_ms : message_published_unix_ms(m);
}
