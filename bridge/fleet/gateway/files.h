#pragma once
/*
 * files.h - the folder <data>/fleet of a gateway. Each file is replaced whole, so a power cut leaves the old or the new one.
 *
 *   identity.pem       { site, generation, proof } on one line, then the key and the certificate
 *   next.pem           the same, from a renewal, until it has connected
 *   join.key           the hash of a token, and the key that was made for it
 *   joined             `join` has run on this node, and its cluster does not have the files yet (cluster_files.h)
 *   authorities        the hashes of the authorities whose servers are the cloud
 *   link.conf, bundle.conf, trial.conf      conf/settings/features/managed.h
 *   bundle.state, update.state              the latest attempt (attempt.h)
 *   files/SHA256/      downloads; the previous, the running and the next program are the slots
 *   carried/           the files that bundles carry (stack.h)
 *   NAME.copy          a second copy of each file without which the gateway cannot start or connect (repair.h)
 *   warnings           those that have not reached the cloud
 *
 * Threads    any.
 */
#include "bridge/fleet/release.h"
#include "broker/lib/base/file.h"

#define FLEET_IDENTITY_FILE    "identity.pem"
#define FLEET_NEXT_FILE        "next.pem"
#define FLEET_JOIN_KEY_FILE    "join.key"
#define FLEET_JOINED_FILE      "joined"
#define FLEET_AUTHORITIES_FILE "authorities"
#define FLEET_DOWNLOADS_FOLDER "files"

enum { FLEET_COPIED_FILES = 4 };
extern const char *const fleet_copied_files[FLEET_COPIED_FILES];

struct fleet_path {
    char text[FILE_PATH_MAX];
};

struct fleet_path fleet_path_of(const char *data_dir, const char *name);
struct fleet_path fleet_download_path(const char *data_dir, enum fleet_kind kind, const char *sha256);

/* False: it is absent or unreadable. */
MUST_USE bool fleet_read_file(const char *data_dir, const char *name, struct buffer *out);
/* Only the broker's user can read it. A failure is logged. */
MUST_USE bool fleet_write_file(const char *data_dir, const char *name, struct view content);
void          fleet_remove_file(const char *data_dir, const char *name);
bool          fleet_has_file(const char *data_dir, const char *name);
bool          fleet_file_equals(const char *data_dir, const char *name, struct view content);
struct fleet_label fleet_copy_name(const char *name);
/* Writing and removing a file take care of its copy. This is for a file that has changed in another way. */
void fleet_renew_copy(const char *data_dir, const char *name);
/* The JSON object on the first line, which may be a comment. NULL: there is none. */
json_t *fleet_first_line(struct view content);
json_t *fleet_read_first_line(const char *data_dir, const char *name);
