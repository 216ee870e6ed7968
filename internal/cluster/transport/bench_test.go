package transport

import (
	"context"
	"fmt"
	"testing"

	pb "go.etcd.io/raft/v3/raftpb"

	"github.com/oncemq/oncemq/internal/base/raftid"
)

// counter is a Handler that signals each message.
type counter struct {
	*recorder
	came chan struct{}
}

func (c *counter) Message(NodeID, raftid.Group, *pb.Message) { c.came <- struct{}{} }
func (c *counter) Call(context.Context, NodeID, uint8, []byte) ([]byte, error) {
	return nil, nil
}

func BenchmarkMsgAppOverTLS(b *testing.B) {
	b.Setenv(useTLS, "1")
	BenchmarkMsgApp(b)
}

// BenchmarkMsgApp sends MsgApp over loopback with 16 in flight.
func BenchmarkMsgApp(b *testing.B) {
	for _, size := range []struct{ entries, bytes int }{{64, kib}, {16, 16 * kib}, {1, mib}} {
		b.Run(fmt.Sprintf("%dx%dKiB", size.entries, size.bytes/kib), func(b *testing.B) {
			w := newTestNetwork(false)
			x, y := w.newNode(b, 1, "127.0.0.1:0"), w.newNode(b, 2, "127.0.0.1:0")
			x.config.Peers = []Peer{{ID: 2, Address: y.address, Disk: diskOf(2)}}
			y.config.Peers = []Peer{{ID: 1, Address: x.address, Disk: diskOf(1)}}
			sink := &counter{y.recorder, make(chan struct{}, 1024)}
			y.config.Handler = sink
			x.join()
			y.join()
			x.await(b, "up")
			var payloads [][]byte
			for range size.entries {
				payloads = append(payloads, randomBytes(size.bytes))
			}
			m := []*pb.Message{appOf(1, 2, 1, payloads...)}
			b.SetBytes(int64(size.entries * size.bytes))
			b.ReportAllocs()
			sent := 0
			for b.Loop() {
				x.transport.Send(1, m)
				if sent++; sent > 16 {
					<-sink.came
				}
			}
			for range min(sent, 16) {
				<-sink.came
			}
		})
	}
}
