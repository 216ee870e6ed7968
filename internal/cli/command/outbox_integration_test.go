//go:build integration

package command

import (
	"net"

	"github.com/oncemq/oncemq/internal/outbox/store"
	"github.com/oncemq/oncemq/internal/testutil/pgtest"
)

// prepareOutbox creates the topic "relayed" and an outbox with a row for it, in a new database that
// the PG* variables then name. cluster has the flags that select the cluster.
func (t mirrorTest) prepareOutbox(server *pgtest.Server, cluster string) {
	t.want("topic create relayed --partitions 1 --idempotency-keys"+cluster, 0)

	table, err := store.ParseTable(store.DefaultTable)
	if err != nil {
		t.Fatal(err)
	}
	conn := pgtest.Connect(t, server.Database(t))
	const insert = "INSERT INTO oncemq_outbox (topic, idempotency_key) VALUES ('relayed', 'a')"
	if _, err := conn.Exec(t.Context(), table.Schema()+insert); err != nil {
		t.Fatal(err)
	}

	host, port, _ := net.SplitHostPort(server.Addr)
	t.Setenv("PGHOST", host)
	t.Setenv("PGPORT", port)
	t.Setenv("PGUSER", pgtest.User)
	t.Setenv("PGDATABASE", conn.Config().Database)
}

// relayRow starts a relay, and waits until it has sent the row of prepareOutbox.
func (t mirrorTest) relayRow(cluster string) *runningService {
	relay := t.startService("outbox run" + cluster)
	relay.awaitMetrics(`oncemq_outbox_rows_total\{outcome="sent",topic="relayed"\} 1`)
	return relay
}
