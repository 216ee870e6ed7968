package server_test

import (
	"net"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security/quota"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/sasl"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// runWithLimits runs a test against a plaintext listener without connections.
func runWithLimits(t *testing.T, config server.Config, f func(*testing.T, quotaServer)) {
	runWithQuota(t, config, quota.Mutations, 0, func(t *testing.T, s quotaServer, c *kafkatest.Client) {
		c.Close()
		synctest.Wait()
		f(t, s)
	})
}

func (s quotaServer) setLimits(node int32, set metadata.Settings) {
	if err := s.Node.AlterNodes(s.t.Context(), node, metadata.Change{Replace: true, Set: set}); err != nil {
		s.t.Fatal(err)
	}
}

func (s quotaServer) connectFrom(ip string) *kafkatest.Client {
	here, there := net.Pipe()
	s.Listener.Deliver(connFrom{there, ip})
	c := kafkatest.NewClient(s.t, here)
	s.t.Cleanup(c.Close)
	return c
}

// responds reports whether a request with a client ID gets a response.
func responds(c *kafkatest.Client, clientID string, req kmsg.Request) bool {
	c.Raw <- kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)).AppendRequest(nil, req, 1)
	_, err := c.ReceiveFrame()
	return err == nil
}

// wantServed opens ten connections from an address at once, and checks how many are served.
func (s quotaServer) wantServed(ip string, want int) (served []*kafkatest.Client) {
	s.t.Helper()
	var all []*kafkatest.Client
	for range 10 {
		all = append(all, s.connectFrom(ip))
	}
	for _, c := range all {
		if responds(c, "app", &kmsg.ApiVersionsRequest{}) {
			served = append(served, c)
		}
	}
	if len(served) != want {
		s.t.Fatalf("%d connections from %s are served, want %d", len(served), ip, want)
	}
	return served
}

func TestDynamicMaxConnections(t *testing.T) {
	runWithLimits(t, server.Config{MaxConnections: 2, ConnectionsCap: 9}, func(_ *testing.T, s quotaServer) {
		first := s.wantServed("192.0.2.1", 2)[0]
		s.setLimits(metadata.AllNodes, metadata.Settings{"max.connections": "5"})
		s.wantServed("192.0.2.1", 3)
		s.setLimits(fakenode.ID, metadata.Settings{"max.connections": "0"})
		s.wantServed("192.0.2.1", 0)
		first.WantOpen()
		s.setLimits(fakenode.ID, metadata.Settings{"max.connections": "100"})
		s.wantServed("192.0.2.1", 4)
	})
}

func TestMaxConnectionsPerIP(t *testing.T) {
	runWithLimits(t, server.Config{StaticConfig: map[string]string{"max.connections.per.ip": "2"}}, func(_ *testing.T, s quotaServer) {
		s.wantServed("192.0.2.1", 2)[0].Close()
		synctest.Wait()
		s.WantLog("max.connections.per.ip reached", "192.0.2.1")
		s.wantServed("192.0.2.1", 1)
		s.setLimits(metadata.AllNodes, metadata.Settings{
			"max.connections.per.ip": "3", "max.connections.per.ip.overrides": "192.0.2.3:0, [2001:db8::1]:5,2001:db8:0::2:6",
		})
		for ip, want := range map[string]int{"192.0.2.1": 1, "192.0.2.2": 3, "192.0.2.3": 0, "2001:db8::1": 5, "2001:db8::2": 6} {
			s.wantServed(ip, want)
		}
	})
}

func TestConnectionCreationRate(t *testing.T) {
	runWithLimits(t, server.Config{}, func(t *testing.T, s quotaServer) {
		s.setQuota(quota.Entity{IP: quota.Part{Default: true}}, quota.Connections, 2)
		s.setQuota(quota.Entity{IP: quota.Part{Name: "192.0.2.3"}}, quota.Connections, 4)
		// A second's worth is served at once, and another within a second.
		for ip, want := range map[string]int{"192.0.2.1": 4, "192.0.2.2": 4, "192.0.2.3": 8} {
			s.wantServed(ip, want)
		}
		start := time.Now()
		for range 22 {
			s.connectFrom("192.0.2.4").WantOpen()
		}
		if took := time.Since(start); took != 10*time.Second {
			t.Errorf("22 connections in a row took %v, want 10s", took)
		}
	})
}

func TestAdminToolsPassEveryDynamicConnectionLimit(t *testing.T) {
	const operator, flooder = "192.0.2.1", "192.0.2.2"
	for name, limit := range map[string]func(quotaServer){
		"total":  func(s quotaServer) { s.setLimits(fakenode.ID, metadata.Settings{"max.connections": "0"}) },
		"per IP": func(s quotaServer) { s.setLimits(metadata.AllNodes, metadata.Settings{"max.connections.per.ip": "1"}) },
		"rate":   func(s quotaServer) { s.setQuota(quota.Entity{IP: quota.Part{Default: true}}, quota.Connections, 1) },
	} {
		runWithLimits(t, server.Config{}, func(t *testing.T, s quotaServer) {
			limit(s)
			s.connectFrom(operator)
			s.connectFrom(operator)
			ours, kafkas := s.connectFrom(operator), s.connectFrom(operator)
			for range 100 {
				s.connectFrom(flooder)
			}
			if !responds(ours, "oncemq", &kmsg.AlterClientQuotasRequest{}) || !responds(kafkas, "adminclient-1", &kmsg.IncrementalAlterConfigsRequest{}) {
				t.Errorf("%s: the limit cannot be changed", name)
			}
			if responds(ours, "oncemq", kafkatest.Fetch(11, 0)) {
				t.Errorf("%s: a fetch is served above the limit", name)
			}
			if elapse(time.Minute); responds(kafkas, "adminclient-1", &kmsg.ApiVersionsRequest{}) {
				t.Errorf("%s: a connection stays open above the limit", name)
			}
		})
	}
}

func TestReserveNeedsLogin(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		s.Node.Apply(&metadata.AlterNodes{Change: metadata.Change{Set: metadata.Settings{"max.connections": "0"}}})
		if responds(s.connect(), "oncemq", &kmsg.IncrementalAlterConfigsRequest{}) {
			t.Error("a request is served without a login")
		}
		c := s.connect()
		for _, req := range []kmsg.Request{
			&kmsg.ApiVersionsRequest{},
			&kmsg.SASLHandshakeRequest{Version: 1, Mechanism: "PLAIN"}, &kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00alice\x00right")},
		} {
			if !responds(c, "", req) { // as kafka-configs logs in
				t.Fatalf("%T has no response", req)
			}
		}
		if !responds(c, "adminclient-1", &kmsg.IncrementalAlterConfigsRequest{}) {
			t.Error("the limit cannot be changed after a login")
		}
	})
}

// wantRejectedLogin checks that a user's connection is closed during its login. It must get no
// response, because clients do not retry after SASL_AUTHENTICATION_FAILED.
func (s *saslServer) wantRejectedLogin(user string) {
	s.t.Helper()
	c := s.connect()
	c.Handshake(sasl.Plain)
	c.Send(&kmsg.SASLAuthenticateRequest{SASLAuthBytes: []byte("\x00" + user + "\x00right")})
	c.WantClosed()
}

// A principal can have all connections, and loses the newest ones only to small holders.
func TestPrincipalsShareTheConnections(t *testing.T) {
	runSASL(t, server.Config{MaxConnections: 4}, func(_ *testing.T, s *saslServer) {
		var alice []*kafkatest.Client
		for range 4 {
			alice = append(alice, s.logIn(as("alice")))
		}
		s.wantRejectedLogin("alice")
		s.wantLog("request rejected", "largest_holder=User:alice held=4 total=4", "busiest_address=192.0.2.1")

		first := s.logIn(as("bob"))
		s.wantLog("gives way", "claimant=User:bob largest_holder=User:alice")
		alice[3].WantClosed()
		s.wantRejectedLogin("bob")
		alice[2].WantOpen()
		s.createUser("carol")
		third := s.logIn(as("carol"))
		alice[2].WantClosed()

		s.wantRejectedLogin("alice")
		s.wantRejectedLogin("bob")
		for _, c := range []*kafkatest.Client{alice[0], alice[1], first, third} {
			c.WantOpen()
		}

		// A displaced connection has given up its place only once.
		first.Close()
		synctest.Wait()
		s.logIn(as("alice")).WantOpen()
		s.wantRejectedLogin("alice")

		// An HTTP session displaces a connection as a login does.
		s.mustServe("bob", 2).WantOpen()
	})
}

// The largest holder may be the operator, who must still be able to raise the limit.
func TestLoginWithoutAPlaceEntersTheReserve(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		s.Node.Apply(&metadata.AlterNodes{Change: metadata.Change{Set: metadata.Settings{"max.connections": "2"}}})
		s.logIn(as("alice"))
		s.logIn(as("alice"))

		tool, app := s.logIn(as("alice")), s.logIn(as("alice"))
		if !responds(tool, "oncemq", &kmsg.IncrementalAlterConfigsRequest{}) {
			t.Error("the limit cannot be changed")
		}
		if responds(app, "app", &kmsg.ApiVersionsRequest{}) {
			t.Error("an application is served above the limit")
		}
		if elapse(time.Minute); responds(tool, "oncemq", &kmsg.ApiVersionsRequest{}) {
			t.Error("a connection stays open above the limit")
		}
		s.logIn(as("bob")).WantOpen()
	})
}
