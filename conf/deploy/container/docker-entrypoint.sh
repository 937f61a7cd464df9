#!/bin/sh
# Gives the node a host name that other containers can reach, unless one is set, and runs the command.
set -eu

if [ -z "${EMQX_HOST:-}${EMQX_NODE_NAME:-}${EMQX_NODE__NAME:-}" ]; then
    case ${EMQX_CLUSTER__DISCOVERY_STRATEGY:-}:${EMQX_CLUSTER__DNS__RECORD_TYPE:-}:${EMQX_CLUSTER__K8S__ADDRESS_TYPE:-} in
        dns:srv:*)
            EMQX_HOST=$(hostname).$EMQX_CLUSTER__DNS__NAME ;;
        k8s:*:hostname)
            EMQX_HOST=$(hostname).${EMQX_CLUSTER__K8S__SERVICE_NAME:-emqx}.${EMQX_CLUSTER__K8S__NAMESPACE:-default}
            EMQX_HOST=$EMQX_HOST.${EMQX_CLUSTER__K8S__SUFFIX:-svc.cluster.local} ;;
        *)
            EMQX_HOST=$(hostname -i 2>/dev/null | cut -d' ' -f1) ;;
    esac
    export EMQX_HOST="${EMQX_HOST:-127.0.0.1}"
fi
exec "$@"
