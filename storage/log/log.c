/* log.c - what both makers of a log share. */
#include "storage/log/log.h"

#include <stdlib.h>

void log_image_free(struct log_image *image)
{
    free(image->entries);
    free(image->memory);
    *image = (struct log_image){ 0 };
}
