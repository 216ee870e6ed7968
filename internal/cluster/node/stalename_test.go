//go:build integration

package node_test

import (
	"net"
	"net/netip"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/testutil/memnet"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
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
				cluster := nodetest.StartClusterWith(t, 3, func(cfg *node.Config) {
					cfg.PeerListener = sourceListener{cfg.PeerListener}
				})
				defer cluster.StopAll()
				topic := cluster.Create(1, nodetest.NewTopic("payments", 1, 3))
				moved := topic.Partitions[0].Replicas[0]
				cluster.Stop(moved)
				cluster.Leader(topic, 0) // without a failover, the node could win an election on its return
				cluster.CollectLogs()
				cluster.Configure = func(cfg *node.Config) {
					var old *memnet.Listener
					if c.dropsPackets {
						old = memnet.NewListener()
					}
					l := cluster.Net.Route(cfg.PeerAddress, old)
					if c.behindNAT {
						time.AfterFunc(30*time.Second, func() { cluster.Net.Route(cfg.PeerAddress, l) })
					} else {
						cluster.Net.Route("192.0.2.7:9192", l)
					}
				}
				start := time.Now()
				if err := cluster.Start(moved); err != nil {
					t.Fatal(err)
				}
				if log := cluster.Log(moved).String(); strings.Contains(log, "outdated DNS record") != c.behindNAT {
					t.Errorf("want a line about DNS only if the peers cannot connect:\n%s", log)
				}
				if took := time.Since(start); !c.behindNAT && took > 8*time.Second {
					t.Errorf("the node was ready after %v, want at most one dial timeout", took)
				}
				nodetest.Eventually(t, "the node leads again", func() bool { return cluster.Leader(topic, 0) == moved })
				if took := time.Since(start); took < 30*time.Second {
					t.Errorf("the node led after %v, before clients could resolve its name", took)
				}
			})
		})
	}
}
