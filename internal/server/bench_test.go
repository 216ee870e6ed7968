package server

import (
	"context"
	"encoding/binary"
	"fmt"
	"log/slog"
	"net"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// loopConn returns the same frame forever, copying it as a socket does. It discards writes.
type loopConn struct {
	streamConn
	frame []byte
	at    int
	head  [19]byte // start of the latest write
}

func (c *loopConn) Write(b []byte) (int, error) {
	copy(c.head[:], b)
	return len(b), nil
}

// sessionID returns the session ID of the Fetch response (v12 or later) that was written last.
func (c *loopConn) sessionID() int32 {
	return int32(binary.BigEndian.Uint32(c.head[15:]))
}

func (c *loopConn) Read(b []byte) (int, error) {
	n := copy(b, c.frame[c.at:])
	c.at = (c.at + n) % len(c.frame)
	return n, nil
}

// instantPartition acknowledges at once and has a batch at every offset.
type instantPartition struct {
	fakenode.Partition
	data []byte
	next batch.Offset
}

func (p *instantPartition) Submit(s *partition.Submission) error {
	p.next++
	s.Claim.Release()
	s.Done.ReleaseBuffer()
	s.Done.Done(partition.Ack{Base: p.next})
	return nil
}

func (p *instantPartition) ReadIndex(context.Context) error { return nil }
func (p *instantPartition) Status() partition.Status {
	return partition.Status{Ready: true, Term: 2, HighWatermark: 10, NextOffset: 10}
}
func (p *instantPartition) Available(batch.Offset, int) (partition.Availability, error) {
	return partition.Availability{Bytes: len(p.data)}, nil
}
func (p *instantPartition) Read(dst []byte, _ batch.Offset, _ int, _ bool) ([]byte, error) {
	return append(dst, p.data...), nil
}

// instantNode serves every partition from one instantPartition.
type instantNode struct {
	*fakenode.Node
	view      *metadata.View
	partition request.Partition
}

func (n *instantNode) Topics() *metadata.View                              { return n.view }
func (n *instantNode) Partition([16]byte, int32) (request.Partition, bool) { return n.partition, true }

func benchmarkRequest(b *testing.B, req kmsg.Request, partition *instantPartition) {
	node := fakenode.New()
	node.AddTopic("t", 1000)
	s, err := New(Config{}, &instantNode{node, node.Topics(), partition}, nil, nil, slog.New(slog.DiscardHandler), time.Now)
	if err != nil {
		b.Fatal(err)
	}
	var nc net.Conn = &loopConn{frame: kafkatest.Frame(req, 1)}
	c := newConnection(s, newConnections(), nc, plaintext, b.Context(), make(chan struct{}))
	b.ReportAllocs()
	for b.Loop() {
		size, err := c.readHead()
		if err == nil {
			err = c.serveRequest(size)
		}
		if err != nil {
			b.Fatal(err)
		}
	}
	c.awaitProduces()
	if c.queue != nil {
		close(c.queue)
		<-c.written
	}
}

func BenchmarkProduce(b *testing.B) {
	for _, partitions := range []int{1, 100} {
		for _, size := range []int{1 << 10, 64 << 10, 1 << 20} {
			if partitions*size > 8<<20 {
				continue
			}
			b.Run(fmt.Sprintf("partitions=%d/bytes=%d", partitions, size), func(b *testing.B) {
				req := kafkatest.ProduceOne(9, -1, nil)
				req.Topics[0].Partitions = nil
				for i := range partitions {
					p := kmsg.NewProduceRequestTopicPartition()
					p.Partition, p.Records = int32(i), kafkatest.Plain(10, string(make([]byte, size-batch.HeaderSize)))
					req.Topics[0].Partitions = append(req.Topics[0].Partitions, p)
				}
				b.SetBytes(int64(partitions * size))
				benchmarkRequest(b, req, &instantPartition{})
			})
		}
	}
}

func BenchmarkFetch(b *testing.B) {
	for _, partitions := range []int{1, 100} {
		for _, size := range []int{1 << 10, 64 << 10} {
			b.Run(fmt.Sprintf("partitions=%d/bytes=%d", partitions, size), func(b *testing.B) {
				data := kafkatest.Plain(10, string(make([]byte, size-batch.HeaderSize)))
				req := kafkatest.Fetch(12, make([]int64, partitions)...)
				req.MaxWaitMillis = 500
				b.SetBytes(int64(partitions * size))
				benchmarkRequest(b, req, &instantPartition{data: data})
			})
		}
	}
}

// BenchmarkFetchOfMany measures a consumer of 1,000 partitions that is caught up or one batch
// behind, with and without a session.
func BenchmarkFetchOfMany(b *testing.B) {
	const partitions = 1000
	node := fakenode.New()
	node.AddTopic("t", partitions)
	node.At("t", 0).Append(kafkatest.Plain(1, "x"))
	all := kafkatest.Fetch(13, make([]int64, partitions)...)
	for _, useSession := range []bool{false, true} {
		for batches := range int64(2) {
			b.Run(fmt.Sprintf("session=%v/batches=%d", useSession, batches), func(b *testing.B) {
				s, err := newServer(Config{}, node, slog.New(slog.DiscardHandler))
				if err != nil {
					b.Fatal(err)
				}
				nc := &loopConn{}
				c := newConnection(s, newConnections(), nc, plaintext, b.Context(), make(chan struct{}))
				fetch := func(req *kmsg.FetchRequest) {
					nc.frame = kafkatest.Frame(req, 1)
					size, err := c.readHead()
					if err == nil {
						err = c.serveRequest(size)
					}
					if err != nil {
						b.Fatal(err)
					}
				}
				all.Topics[0].Partitions[0].FetchOffset = 1 - batches
				all.SessionEpoch = -1
				next := all
				if useSession {
					all.SessionEpoch = 0
					fetch(all)
					next = kafkatest.Fetch(13, make([]int64, batches)...)
					next.SessionID, next.SessionEpoch = nc.sessionID(), 0
				}
				b.ReportAllocs()
				for b.Loop() {
					if useSession {
						next.SessionEpoch++
					}
					fetch(next)
				}
			})
		}
	}
}
