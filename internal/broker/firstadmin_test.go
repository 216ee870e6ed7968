package broker_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	franzscram "github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/server/sasl"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// saslCluster is three nodes, each with a SASL listener.
type saslCluster struct{ *pipeCluster }

// startSASLCluster starts all nodes at once. Node n has the password "pwn" for the first admin.
func startSASLCluster(t *testing.T) *saslCluster {
	return &saslCluster{startOnPipes(t, 3, func(node int, cfg *broker.Config) {
		cfg.Listeners = []broker.ListenerConfig{{Name: broker.DefaultListener, SASL: []string{sasl.ScramSHA256}}}
		cfg.FirstAdmin = broker.FirstAdmin{Name: "admin", Password: secret.New(fmt.Sprint("pw", node))}
	})}
}

func (c *saslCluster) client(node int) *kafkatest.Client {
	client := kafkatest.NewClient(c.t, c.connect(node))
	c.t.Cleanup(client.Close)
	return client
}

// logIn returns a client of a node, or nil if the login fails.
func (c *saslCluster) logIn(node int, user, password string) *kafkatest.Client {
	client := c.client(node)
	if client.LogIn(franzscram.Auth{User: user, Pass: password}.AsSha256Mechanism()).ErrorCode != 0 {
		return nil
	}
	return client
}

// challenge starts a login at a node, and returns the nonce and the salt.
func (c *saslCluster) challenge(node int, user string) (client *kafkatest.Client, nonce, salt string) {
	client = c.client(node)
	client.Handshake(sasl.ScramSHA256)
	nonce, salt, _ = strings.Cut(string(client.Authenticate([]byte("n,,n="+user+",r=x")).SASLAuthBytes), ",s=")
	return client, nonce, salt
}

func TestUsersOfACluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := startSASLCluster(t)
		var admins []*kafkatest.Client
		for node := 1; node <= 3; node++ {
			if admin := c.logIn(1, "admin", fmt.Sprint("pw", node)); admin != nil {
				admins = append(admins, admin)
			}
			if view := c.Broker(node).Node().Topics(); view.FirstAdmin() != "User:admin" {
				t.Errorf("node %d: first admin = %q", node, view.FirstAdmin())
			}
		}
		if len(admins) != 1 {
			t.Fatalf("%d of the racing passwords are valid, want 1", len(admins))
		}

		// Each change is in effect on all nodes when it is acknowledged.
		for _, password := range []string{"old", "new"} {
			admins[0].AlterUsers(kafkatest.SetPassword("app", password, scram.SHA256))
			if c.logIn(2, "app", password) == nil || c.logIn(3, "app", password) == nil {
				t.Fatalf("the %s password is not accepted at once", password)
			}
		}
		remote := c.logIn(3, "app", "new")
		admins[0].AlterUsers(kafkatest.DeletePassword("app", scram.SHA256))
		deleted := time.Now()
		admins[0].AlterUsers(kafkatest.SetPassword("app", "third", scram.SHA256))
		if remote.WantClosed(); time.Since(deleted) >= time.Second {
			t.Errorf("connection of the deleted user was closed after %v", time.Since(deleted))
		}

		_, _, decoy := c.challenge(1, "nobody")
		admins[0].Send(kafkatest.DeletePassword("admin", scram.SHA256, scram.SHA512))
		_, _ = admins[0].ReceiveFrame()
		c.StopAll()
		for node := 1; node <= 3; node++ {
			c.Config(node).FirstAdmin.Password = secret.New("again")
			c.Restart(node)
		}
		for node := 1; node <= 3; node++ {
			if _, _, salt := c.challenge(node, "nobody"); salt != decoy {
				t.Errorf("node %d after a restart: salt of an unknown user = %s, want %s", node, salt, decoy)
			}
		}
		if c.logIn(1, "admin", "again") != nil || c.Broker(1).Node().Topics().FirstAdmin() != "" {
			t.Error("a restart has recreated the deleted first admin")
		}

		// Without a majority a known user gets in, and nobody gets a final failure.
		c.Stop(2)
		c.Stop(3)
		if c.logIn(1, "app", "third") == nil {
			t.Error("login without a majority failed")
		}
		client, nonce, _ := c.challenge(1, "nobody")
		client.Send(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("c=biws," + nonce + ",p=" + strings.Repeat("A", 43) + "=")})
		client.WantClosed()
	})
}

// An editor may have added the space, and clients remove it from their properties.
func TestFirstAdminGetsAWarningOfWhiteSpaceInItsPassword(t *testing.T) {
	for password, want := range map[string]int{"two words": 0, "hunter1 ": 1} {
		synctest.Test(t, func(t *testing.T) {
			var log logtest.Buffer
			startOnPipes(t, 1, func(_ int, cfg *broker.Config) {
				cfg.Logger = log.Logger()
				cfg.FirstAdmin = broker.FirstAdmin{Name: "admin", Password: secret.New(password)}
			})
			if log.Count("ends with white space") != want || log.Count(password) > 0 {
				t.Errorf("password %q: want %d warnings that do not show it:\n%s", password, want, log.String())
			}
		})
	}
}
