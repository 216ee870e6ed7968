//go:build integration

package server_test

import (
	"net"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/sasl"
)

func TestSilentConnectionsBlockNoLogin(t *testing.T) {
	runSASL(t, server.Config{MaxConnections: 4}, func(t *testing.T, s *saslServer) {
		established, silentElsewhere, inProgress := s.logIn(as("alice")), s.connectFrom("192.0.2.2"), s.connect()
		inProgress.Handshake(sasl.Plain)
		var flood []net.Conn
		for range 10_000 {
			flood = append(flood, s.dialFrom("192.0.2.1"))
		}
		synctest.Wait()
		if open := len(slices.DeleteFunc(flood, func(c net.Conn) bool { return c.SetDeadline(time.Time{}) != nil })); open != 1022 {
			t.Errorf("%d silent connections are open, want 1,024 less the other two", open)
		}
		s.logIn(as("bob")).WantOpen()
		if a, b := inProgress.Authenticate([]byte("\x00bob\x00right")), silentElsewhere.LogIn(as("bob")); a.ErrorCode != 0 || b.ErrorCode != 0 {
			t.Errorf("codes = %d and %d, want both logins to succeed", a.ErrorCode, b.ErrorCode)
		}
		established.WantOpen()
		s.wantLog("too many connections have not authenticated")
	})
}
