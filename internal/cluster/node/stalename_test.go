package node

import (
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
)

// sourceListener gives all its connections one remote address.
type sourceListener struct{ net.Listener }

type sourceConn struct{ net.Conn }

func (l sourceListener) Accept() (net.Conn, error) {
	nc, err := l.Listener.Accept()
	return sourceConn{nc}, err
}

func (sourceConn) RemoteAddr() net.Addr {
	return net.TCPAddrFromAddrPort(netip.MustParseAddrPort("192.0.2.7:40000"))
}

// A node returns with a new IP address, while its name still leads nowhere.
func TestNodeWithOutdatedDNSRecordRejoins(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ dropsPackets, behindNAT bool }{
		"dial fails": {}, "dial hangs": {dropsPackets: true}, "behind a NAT": {behindNAT: true},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				cluster := startClusterWith(t, 3, func(cfg *Config) { cfg.PeerListener = sourceListener{cfg.PeerListener} })
				defer cluster.stopAll()
				topic := cluster.create(0, newTopic("payments", 1, 3))
				moved := int(topic.Partitions[0].Replicas[0]) - 1
				cluster.stop(moved)
				cluster.leader(topic, 0) // without a failover, the node could win an election on its return
				cluster.logs = make([]logtest.Buffer, 3)
				cluster.configure = func(cfg *Config) {
					var old *memnet.Listener
					if c.dropsPackets {
						old = memnet.NewListener()
					}
					l := cluster.net.Route(cfg.PeerAddress, old)
					if c.behindNAT {
						time.AfterFunc(30*time.Second, func() { cluster.net.Route(cfg.PeerAddress, l) })
					} else {
						cluster.net.Route("192.0.2.7:9192", l)
					}
				}
				start := time.Now()
				if err := cluster.start(moved); err != nil {
					t.Fatal(err)
				}
				if log := cluster.logs[moved].String(); strings.Contains(log, "outdated DNS record") != c.behindNAT {
					t.Errorf("want a line about DNS only if the peers cannot connect:\n%s", log)
				}
				if took := time.Since(start); !c.behindNAT && took > 8*time.Second {
					t.Errorf("the node was ready after %v, want at most one dial timeout", took)
				}
				eventually(t, "the node leads again", func() bool { return cluster.leader(topic, 0) == moved })
				if took := time.Since(start); took < 30*time.Second {
					t.Errorf("the node led after %v, before clients could resolve its name", took)
				}
			})
		})
	}
}
