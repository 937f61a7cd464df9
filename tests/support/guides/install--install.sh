# shellcheck shell=bash
# The packaged service has its own data directory.
unset MAINSPRING_NODE__DATA_DIR
#run apt-get install
