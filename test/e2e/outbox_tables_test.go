//go:build integration

package e2e

import (
	"fmt"
	"testing"
)

// payAsTenant runs the manual's INSERT with a tenant's schema as the search path.
func (s *shop) payAsTenant(tenant, topic, name string) {
	s.t.Helper()
	s.exec(fmt.Sprintf(`BEGIN; SET LOCAL search_path = %s; INSERT INTO oncemq_outbox (topic, idempotency_key, key, value)
		VALUES ('%s', '%s', 'customer', '%[3]s'); COMMIT`, tenant, topic, name))
}

func TestOutboxTablesOfOtherSchemasAreNamedAndServed(t *testing.T) {
	t.Parallel()
	s := newShop(t, sharedBroker(t).Addr())
	topic := freshName()
	s.expect(0, "oncemq topic create -p 1 --idempotency-keys "+topic)
	s.createNamedOutbox("acme.oncemq_outbox")
	s.payAsTenant("acme", topic, "a")

	// The relay of the default table and the status both name the other one.
	relay := s.startRelay("")
	relay.awaitLog("pending rows in acme.oncemq_outbox")
	relay.awaitMetrics(map[string]float64{`table_fault{table="acme.oncemq_outbox"}`: 1, `table_fault{table="oncemq_outbox"}`: 0})
	s.expect(exitFailure, "oncemq outbox status", "Table acme.oncemq_outbox:", "no relay serves the topic")
	s.expect(0, "oncemq outbox status --table oncemq_outbox", "no rows")
	relay.stop()

	relay = s.startRelay("--table oncemq_outbox --table acme.oncemq_outbox")
	s.awaitRows("a=sent")
	relay.stop()

	// A table that is created later is served, and one that cannot be used stops no other.
	relay = s.startRelay("--all-tables")
	s.exec(`CREATE SCHEMA copy; CREATE TABLE copy.oncemq_outbox (LIKE oncemq_outbox INCLUDING ALL)`)
	s.createNamedOutbox("globex.oncemq_outbox")
	s.payAsTenant("globex", topic, "b")
	s.awaitRows("b=sent")
	relay.awaitMetrics(map[string]float64{
		"database_up": 1, `table_fault{table="copy.oncemq_outbox"}`: 1,
		fmt.Sprintf(`rows_total{outcome="sent",table="globex.oncemq_outbox",topic=%q}`, topic): 1,
	})
	s.expect(exitFailure, "oncemq outbox status", `copy.oncemq_outbox: table "copy"."oncemq_outbox" is not an outbox`)

	s.exec(`DROP SCHEMA copy CASCADE; DROP INDEX acme.oncemq_outbox_pending`)
	fix := s.advised(s.expect(exitFailure, "oncemq outbox status", "acme.oncemq_outbox: table"), "lacks an index.*(CREATE INDEX.*;)")
	s.exec(fix)
	s.expect(0, "oncemq outbox status --json", `"table":"acme.oncemq_outbox"`)

	s.expect(0, "oncemq outbox resend --all-tables --since -1h --yes", topic+" of acme.oncemq_outbox: made 1 row", topic+" of globex.oncemq_outbox: made 1 row")
	s.awaitRows("b=sent")
	s.wantRecords(topic, "a b")
	s.expect(exitUsage, "oncemq outbox run --all-tables --table other", "cannot be combined")
}
