/* letter_case.c - see letter_case.h. */
#include "broker/lib/expr/letter_case.h"

#include <limits.h>
#include <locale.h>
#include <pthread.h>
#include <string.h>
#include <wchar.h>
#include <wctype.h>

static const struct {
    enum letter_case to;
    wchar_t          letter;
    const char      *becomes;
} expansions[] = {
    { LETTER_UPPER, 0x00df, "SS" },  { LETTER_UPPER, 0xfb00, "FF" },       { LETTER_UPPER, 0xfb01, "FI" },
    { LETTER_UPPER, 0xfb02, "FL" },  { LETTER_UPPER, 0xfb03, "FFI" },      { LETTER_UPPER, 0xfb04, "FFL" },
    { LETTER_UPPER, 0xfb05, "ST" },  { LETTER_UPPER, 0xfb06, "ST" },       { LETTER_UPPER, 0x0149, "\u02bcN" },
    { LETTER_UPPER, 0x01f0, "J\u030c" }, { LETTER_LOWER, 0x0130, "i\u0307" },
};

static locale_t unicode;    /* kept until the process ends; 0 if the system has none */

static void load_locale(void)
{
    unicode = newlocale(LC_CTYPE_MASK, "C.UTF-8", (locale_t)0);
}

/* Runs with the Unicode locale in use. Returns 0 if the text does not begin with a valid character. */
static size_t change_wide(struct view *text, enum letter_case to, char *out)
{
    mbstate_t state = { 0 };
    char      bytes[MB_LEN_MAX];
    wchar_t   letter;
    size_t    len, taken = mbrtowc(&letter, text->p, text->len, &state);

    if (taken > LETTER_BYTES_MAX)
        return 0;
    len = wcrtomb(bytes, (wchar_t)(to == LETTER_UPPER ? towupper : towlower)((wint_t)letter), &state);
    for (size_t i = 0; i < ARRAY_LEN(expansions); i++) {
        if (expansions[i].to == to && expansions[i].letter == letter) {
            len = strlen(expansions[i].becomes);
            memcpy(bytes, expansions[i].becomes, len);
        }
    }
    if (len > LETTER_BYTES_MAX)
        return 0;
    memcpy(out, bytes, len);
    *text = view_skip(*text, taken);
    return len;
}

size_t letter_change_case(struct view *text, enum letter_case to, char out[static LETTER_BYTES_MAX])
{
    static pthread_once_t once = PTHREAD_ONCE_INIT;
    char                  first = text->p[0];

    if ((unsigned char)first >= 0x80 && pthread_once(&once, load_locale) == 0 && unicode) {
        locale_t before = uselocale(unicode);
        size_t   len = change_wide(text, to, out);

        (void)uselocale(before);
        if (len)
            return len;
    }
    out[0] = first;
    if (to == LETTER_UPPER && first >= 'a' && first <= 'z')
        out[0] = (char)(first - 'a' + 'A');
    if (to == LETTER_LOWER && first >= 'A' && first <= 'Z')
        out[0] = (char)(first - 'A' + 'a');
    *text = view_skip(*text, 1);
    return 1;
}
