package broker_test

import (
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
	franzscram "github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/oncemq/oncemq/internal/base/secret"
	"github.com/oncemq/oncemq/internal/broker"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/server/sasl"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// saslCluster is three nodes in memory, each with a SASL listener. It must be used in a bubble.
type saslCluster struct {
	t     *testing.T
	disks [3]*memfs.FS
	cores [3]*broker.Core
	kafka [3]*memnet.Listener
	stops [3]func()
}

// start starts all nodes at once, each with its own password for the first admin.
func (c *saslCluster) start(passwords ...string) {
	founders := []string{"a:9192", "b:9192", "c:9192"}
	peers := memnet.New()
	var opened sync.WaitGroup
	for i, address := range founders {
		env := node.Env{
			FS: c.disks[i], Clock: bubbleClock{}, Random: rand.Reader, Boot: [16]byte{1},
			Dial:   peers.Dialer(address),
			Logger: slog.New(slog.DiscardHandler), Fatal: func(err error) { c.t.Error(err) },
		}
		cfg := broker.CoreConfig{
			Settings: map[string]string{"disk.reserve.bytes": "4096"}, FirstAdmin: broker.FirstAdmin{Name: "admin", Password: secret.New(passwords[i])},
			Node: node.Config{Dir: "/data", Host: "localhost", Port: 9092, Founders: founders, PeerAddress: address, PeerListener: peers.Listen(address)},
		}
		opened.Go(func() {
			var err error
			if c.cores[i], err = broker.OpenCore(c.t.Context(), env, cfg); err != nil {
				c.t.Error(err)
			}
		})
	}
	if opened.Wait(); c.t.Failed() {
		c.t.FailNow()
	}
	for i, core := range c.cores {
		ctx, cancel := context.WithCancel(c.t.Context())
		served := make(chan error)
		c.kafka[i] = memnet.NewListener()
		l := server.Endpoint{Listener: c.kafka[i], Config: &request.Listener{Name: broker.DefaultListener, SASL: []string{sasl.ScramSHA256}}}
		go func() { served <- core.Serve(ctx, func() {}, l) }()
		c.stops[i] = sync.OnceFunc(func() {
			cancel()
			if serveErr, closeErr := <-served, core.Close(); serveErr != nil || closeErr != nil {
				c.t.Error(serveErr, closeErr)
			}
		})
	}
}

func (c *saslCluster) stop() {
	for _, stop := range c.stops {
		stop()
	}
}

func (c *saslCluster) connect(i int) *kafkatest.Client {
	client := kafkatest.NewClient(c.t, c.kafka[i].Dial())
	c.t.Cleanup(client.Close)
	return client
}

// logIn returns a client of node i, or nil if the login fails.
func (c *saslCluster) logIn(i int, user, password string) *kafkatest.Client {
	client := c.connect(i)
	if client.LogIn(franzscram.Auth{User: user, Pass: password}.AsSha256Mechanism()).ErrorCode != 0 {
		return nil
	}
	return client
}

// challenge starts a login at node i, and returns the nonce and the salt.
func (c *saslCluster) challenge(i int, user string) (client *kafkatest.Client, nonce, salt string) {
	client = c.connect(i)
	client.Handshake(sasl.ScramSHA256)
	nonce, salt, _ = strings.Cut(string(client.Authenticate([]byte("n,,n="+user+",r=x")).SASLAuthBytes), ",s=")
	return client, nonce, salt
}

func TestUsersOfACluster(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := &saslCluster{t: t, disks: [3]*memfs.FS{memfs.New(), memfs.New(), memfs.New()}}
		c.start("pw0", "pw1", "pw2")
		defer c.stop()
		var admins []*kafkatest.Client
		for i := range 3 {
			if admin := c.logIn(0, "admin", fmt.Sprint("pw", i)); admin != nil {
				admins = append(admins, admin)
			}
			if view := c.cores[i].Node.Topics(); view.FirstAdmin() != "User:admin" {
				t.Errorf("node %d: first admin = %q", i, view.FirstAdmin())
			}
		}
		if len(admins) != 1 {
			t.Fatalf("%d of the racing passwords are valid, want 1", len(admins))
		}

		// Each change is in effect on all nodes when it is acknowledged.
		for _, password := range []string{"old", "new"} {
			admins[0].AlterUsers(kafkatest.SetPassword("app", password, scram.SHA256))
			if c.logIn(1, "app", password) == nil || c.logIn(2, "app", password) == nil {
				t.Fatalf("the %s password is not accepted at once", password)
			}
		}
		remote := c.logIn(2, "app", "new")
		admins[0].AlterUsers(kafkatest.DeletePassword("app", scram.SHA256))
		deleted := time.Now()
		admins[0].AlterUsers(kafkatest.SetPassword("app", "third", scram.SHA256))
		if remote.WantClosed(); time.Since(deleted) >= time.Second {
			t.Errorf("connection of the deleted user was closed after %v", time.Since(deleted))
		}

		_, _, decoy := c.challenge(0, "nobody")
		admins[0].Send(kafkatest.DeletePassword("admin", scram.SHA256, scram.SHA512))
		_, _ = admins[0].ReceiveFrame()
		c.stop()
		c.start("again", "again", "again")
		for i := range 3 {
			if _, _, salt := c.challenge(i, "nobody"); salt != decoy {
				t.Errorf("node %d after a restart: salt of an unknown user = %s, want %s", i, salt, decoy)
			}
		}
		if c.logIn(0, "admin", "again") != nil || c.cores[0].Node.Topics().FirstAdmin() != "" {
			t.Error("a restart has recreated the deleted first admin")
		}

		// Without a majority a known user gets in, and nobody gets a final failure.
		c.stops[1]()
		c.stops[2]()
		if c.logIn(0, "app", "third") == nil {
			t.Error("login without a majority failed")
		}
		client, nonce, _ := c.challenge(0, "nobody")
		client.Send(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("c=biws," + nonce + ",p=" + strings.Repeat("A", 43) + "=")})
		client.WantClosed()
	})
}
