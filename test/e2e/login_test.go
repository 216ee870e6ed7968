package e2e

import (
	"net"
	"os"
	"path/filepath"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// brokerWithSASL starts a broker for one test whose listener needs logInAsAdmin.
func brokerWithSASL(t *testing.T, set ...string) *brokerproc.Broker {
	t.Helper()
	password := filepath.Join(t.TempDir(), "admin.pw")
	if err := os.WriteFile(password, []byte("admin's password\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	return ownBroker(t, brokerproc.Config{Data: filepath.Join(t.TempDir(), "data"), Set: set, Env: []string{
		"ONCEMQ_SASL=SCRAM-SHA-512", "ONCEMQ_BOOTSTRAP_USER=admin", "ONCEMQ_BOOTSTRAP_PASSWORD_FILE=" + password,
	}})
}

// logInAsAdmin opens a connection, and returns the response that ends its login.
func logInAsAdmin(t *testing.T, b *brokerproc.Broker) *kmsg.SASLAuthenticateResponse {
	t.Helper()
	conn, err := net.Dial("tcp", b.Addr())
	if err != nil {
		t.Fatal(err)
	}
	c := kafkatest.NewClient(t, conn)
	defer c.Close()
	if err := conn.SetDeadline(time.Now().Add(waitTimeout)); err != nil {
		t.Fatal(err)
	}
	resp := c.LogIn(scram.Auth{User: "admin", Pass: "admin's password"}.AsSha512Mechanism())
	if resp.ErrorCode != 0 {
		t.Fatalf("login: code %d: %s", resp.ErrorCode, *resp.ErrorMessage)
	}
	return resp
}
