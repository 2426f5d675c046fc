#!/bin/sh
# The image's command: `coordinator` and `broker` are the servers, with their flags; anything else is streamctl's.
# Without arguments it runs STREAMKEEP_COMMAND, because the service containers of CI systems often take none.
# shellcheck disable=SC2086 # The variable may hold several words.
[ $# -gt 0 ] || set -- ${STREAMKEEP_COMMAND:---help}
case "$1" in
  coordinator | broker) server=$1; shift; exec python -m "streamkeep_$server" "$@" ;;
  dev)
    # The image's settings for a lone server do not suit several in one container.
    unset STREAMKEEP_COORDINATOR_LISTEN STREAMKEEP_COORDINATOR_METRICS_LISTEN STREAMKEEP_COORDINATOR_DATA_DIR \
      STREAMKEEP_BROKER_LISTEN STREAMKEEP_BROKER_METRICS_LISTEN STREAMKEEP_BROKER_RECORD_PORT STREAMKEEP_BROKER_DATA_DIRS
    # One broker needs only one Kafka port to be published. Outside clients use the ports 10 above the base.
    export STREAMKEEP_DEV_LISTEN="${STREAMKEEP_DEV_LISTEN:-0.0.0.0}" \
      STREAMKEEP_DEV_DATA_DIR="${STREAMKEEP_DEV_DATA_DIR:-/data/dev}" \
      STREAMKEEP_DEV_COORDINATORS="${STREAMKEEP_DEV_COORDINATORS:-1}" \
      STREAMKEEP_DEV_BROKERS="${STREAMKEEP_DEV_BROKERS:-1}" \
      STREAMKEEP_DEV_PORT_BASE="${STREAMKEEP_DEV_PORT_BASE:-7091}" \
      STREAMKEEP_DEV_KAFKA_PORT="${STREAMKEEP_DEV_KAFKA_PORT:-9092}" \
      STREAMKEEP_DEV_REGISTRY_PORT="${STREAMKEEP_DEV_REGISTRY_PORT:-8081}" \
      STREAMKEEP_DEV_CONSOLE="${STREAMKEEP_DEV_CONSOLE:-true}"
    exec streamctl "$@" ;;
  *) exec streamctl "$@" ;;
esac
