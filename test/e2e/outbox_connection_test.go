//go:build integration

package e2e

import (
	"fmt"
	"net"
	"os"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/testutil/pgtest"
)

// The relay has a replica as its first host. During the failover its files are being replaced.
func TestOutboxFollowsDatabaseFailoverAndRotation(t *testing.T) {
	t.Parallel()
	topic := freshName()

	primary := pgtest.New(t, pgtest.Options{Password: "old"})
	s := openShop(plainWorkstation(t, sharedBroker(t).Addr()), primary.URL("postgres"))
	savePassword := func(password string) { noError(t, os.Chmod(s.save("pgpass", "*:*:*:*:"+password), 0o600)) }
	savePassword("old")
	s.createOutbox()
	s.expect(0, "oncemq topic create "+topic+" -p 1 --idempotency-keys")
	s.expect(0, "oncemq topic alter "+topic+" --config max.message.bytes=2147483647")

	standby, err := primary.StartStandby(t.Context())
	noError(t, err)
	host, primaryPort, _ := net.SplitHostPort(primary.Addr)
	_, standbyPort, _ := net.SplitHostPort(standby.Addr)
	s.expect(0, "PGPORT="+standbyPort+" oncemq outbox status", "no rows")

	service := fmt.Sprintf("[shop]\nhost=%[1]s,%[1]s\nport=%s,%s\n", host, standbyPort, primaryPort)
	serviceFile := s.save("services", service)
	relay := s.startRelay("--db 'service=shop servicefile=services'")
	s.exec("INSERT INTO oncemq_outbox (topic, idempotency_key, value) VALUES ($1, 'large', repeat('x', 1200000))", topic)
	s.awaitRows("large=sent")
	s.expect(0, `oncemq outbox resend --dry-run --since "$(PGTZ=Asia/Kolkata psql -Atc 'SELECT done_at FROM oncemq_outbox')"`, topic)

	// A clean stop lets the replica catch up.
	s.conn = pgtest.Connect(t, standby.URL("postgres"))
	noError(t, os.Remove(serviceFile))
	noError(t, primary.Stop(t.Context()))
	relay.awaitLog("check service, or its file")
	s.exec("SELECT pg_promote()")
	s.exec("ALTER ROLE " + pgtest.User + " PASSWORD 'new'")
	s.pay(topic, "later")

	s.save("services", service)
	eventually(t, func() (bool, string) {
		return strings.Contains(standby.Log(), "password authentication failed"), "the relay has not tried its old password"
	})
	savePassword("new")
	s.awaitRows("large=sent later=sent")
}
