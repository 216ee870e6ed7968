package server_test

import (
	"errors"
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/security/scram"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// serveHTTPUser gives the server a connection of the nth user that was created.
func (s *saslServer) serveHTTPUser(name string, nth byte) (*kafkatest.Client, error) {
	session := request.NewHTTPSession(security.User(name), netip.MustParseAddr("192.0.2.7"))
	session.Login = metadata.ID{nth}
	ours, theirs := net.Pipe()
	if err := s.Server.ServeConn(s.t.Context(), theirs, session); err != nil {
		return nil, err
	}
	s.clients = append(s.clients, kafkatest.NewClient(s.t, ours))
	return s.clients[len(s.clients)-1], nil
}

func (s *saslServer) mustServe(name string, nth byte) *kafkatest.Client {
	s.t.Helper()
	c, err := s.serveHTTPUser(name, nth)
	if err != nil {
		s.t.Fatal(err)
	}
	return c
}

func (s *saslServer) wantNotServed(name string, nth byte, want string) {
	s.t.Helper()
	if _, err := s.serveHTTPUser(name, nth); err == nil || !strings.Contains(err.Error(), want) {
		s.t.Errorf("ServeConn = %v, want %q", err, want)
	}
}

func TestGivenConnectionGetsNodeAddresses(t *testing.T) {
	runSASL(t, server.Config{}, func(t *testing.T, s *saslServer) {
		resp := kafkatest.Ask[*kmsg.MetadataResponse](s.mustServe("alice", 1), kafkatest.Metadata(12, "t"))
		b := resp.Brokers[0]
		if id, ok := request.ParseNodeAddress(b.Host + ":9092"); !ok || id != fakenode.ID || b.Port != 9092 || resp.Topics[0].Partitions[0].ErrorCode != 0 {
			t.Errorf("Metadata = %+v, want the node under its synthetic address", resp)
		}
	})
	for _, address := range []string{"", "1", "node-0.invalid:9092", "node-01.invalid:9092", "node-1.invalid:1", "node-1.invalid.example:9092"} {
		if id, ok := request.ParseNodeAddress(address); ok {
			t.Errorf("ParseNodeAddress(%q) = %d", address, id)
		}
	}
}

func TestGivenConnectionEndsWithItsUser(t *testing.T) {
	runSASL(t, server.Config{}, func(_ *testing.T, s *saslServer) {
		idle, polling, other := s.mustServe("alice", 1), s.mustServe("alice", 1), s.mustServe("bob", 2)
		polling.Send(longFetch())
		s.change(&metadata.AlterUser{Name: "alice", Delete: scram.Mechanisms[:]})
		s.createUser("alice")
		s.wantNotServed("alice", 1, "user was deleted")
		recreated := s.mustServe("alice", 3)
		<-time.After(500 * time.Millisecond)
		s.wantLog("user was deleted", "User:alice", "192.0.2.7")
		idle.WantClosed()
		polling.WantClosed()
		other.WantOpen()
		recreated.WantOpen()
	})
}

// The node that has checked the password may know a user before this one does.
func TestGivenConnectionOfANewUser(t *testing.T) {
	runSASL(t, server.Config{}, func(_ *testing.T, s *saslServer) {
		s.setRefresh(func() error { return errors.New("no leader") })
		s.wantNotServed("carol", 3, "no leader")
		s.setRefresh(func() error { s.createUser("carol"); return nil })
		s.mustServe("carol", 3).WantOpen()
	})
}

func TestGivenConnectionsShareLimitsAndShutdown(t *testing.T) {
	runSASL(t, server.Config{MaxConnections: 1}, func(_ *testing.T, s *saslServer) {
		polling := s.mustServe("alice", 1)
		polling.Send(longFetch())
		s.wantNotServed("bob", 2, "max.connections")
		polling.Close()
		<-time.After(3 * time.Second) // the reaper notices the hang-up

		polling = s.mustServe("bob", 2)
		polling.Send(longFetch())
		synctest.Wait()
		s.Cancel()
		polling.Receive()
		polling.WantClosed()
		s.wantNotServed("bob", 2, "server stopping")
	})
}
