#!/bin/sh
# Creates the tables in three empty databases, and the topic and the queue in the cluster.
set -eu
cd "$(dirname "$0")"
: "${SHOP_DB:?}" "${LEDGER_DB:?}" "${PROVIDER_DB:?}" "${BOOTSTRAP_SERVERS:?}"

outbox=$(oncemq outbox schema)
printf '%s\n' "$outbox" | psql -d "$SHOP_DB" -v ON_ERROR_STOP=1 -f - -f shop.sql
psql -d "$LEDGER_DB" -v ON_ERROR_STOP=1 -f ledger.sql
psql -d "$PROVIDER_DB" -v ON_ERROR_STOP=1 -f provider.sql

oncemq topic create payments -b "$BOOTSTRAP_SERVERS" --partitions 6 --idempotency-keys
oncemq group create chargers -b "$BOOTSTRAP_SERVERS" --share --ordered --topic payments \
  --config share.fetch.max.records=10
