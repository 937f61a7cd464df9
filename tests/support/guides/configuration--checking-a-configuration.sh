# shellcheck shell=bash
#append mainspring.conf mqtt.max_packet_size
set +e    # an error has the exit code 1
#run mainspring check
