#pragma once
/*
 * access_digests.h - the users and access rules of a gateway, in a form that its spare can compare with its own.
 *
 *   { key of a guard, or of a file of access rules: digest }
 *
 * The cloud stores them, so they leave out secrets. They also leave out defaults, which differ between releases, and the other
 * files, which have secrets or change without a reload.
 *
 * Threads    any that may read files.
 */
#include "bridge/fleet/message.h"
#include "conf/settings/conf.h"

/* The caller owns the result. The digest of a guard that has only defaults is 0. */
json_t *fleet_access_digests(const struct conf *conf);
