package server_test

import (
	"net"
	"testing/synctest"

	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// flood opens connections that all send the same bytes and never read.
func flood(h *servertest.Harness, clients int, bytes []byte) (close func()) {
	var conns []net.Conn
	for range clients {
		nc := h.Listener.Dial()
		conns = append(conns, nc)
		go nc.Write(bytes)
	}
	synctest.Wait()
	return func() {
		for _, nc := range conns {
			nc.Close()
		}
	}
}
