package server_test

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/memlimit"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/server"
	"github.com/oncemq/oncemq/internal/server/request"
	"github.com/oncemq/oncemq/internal/testutil/fakenode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
	"github.com/oncemq/oncemq/internal/testutil/servertest"
)

// With slow partitions, batches accumulate up to their topic's allowance and requests up to the
// memory limit, and then only producers wait. Every batch is stored in order and without errors.
func TestSlowPartitionsSlowProducersDown(t *testing.T) {
	const producers, pipeline, payload = 20, 3, 100 << 10
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", producers+1)
		for i := range producers {
			node.At("t", int32(i)).Stall()
		}
		h := servertest.Start(t, server.Config{QueuedRequestBytesMax: 2 << 20, ConnectionIdleMax: -1}, node)
		defer h.Stop()
		var all []*kafkatest.Client
		for i := range producers {
			c := h.Client()
			defer c.Close()
			for sequence := range pipeline {
				req := kafkatest.ProduceOne(9, -1, kafkatest.Batch(batch.ProducerID(i), 0, batch.Sequence(sequence), 1, strings.Repeat("x", payload)))
				req.Topics[0].Partitions[0].Partition = int32(i)
				req.TimeoutMillis = 3_600_000
				c.Send(req)
			}
			all = append(all, c)
		}
		held := func() (n int) {
			synctest.Wait()
			for i := range producers {
				p := node.At("t", int32(i))
				p.Mu.Lock()
				n += len(p.Pending)
				p.Mu.Unlock()
			}
			return n
		}
		most := (1<<20)/2/payload + 1
		if n := held(); n != most {
			t.Errorf("%d requests pending, want %d", n, most)
		}
		time.Sleep(server.SlowAllowance / 2)
		consumer := h.Client()
		defer consumer.Close()
		consumer.WantOpen()
		kafkatest.WantFetched(t, kafkatest.RoundTrip(consumer, kafkatest.Fetch(12, 0)), noRecordsUpTo(0))
		for left := producers * pipeline; left > 0; {
			n := held()
			if n == 0 || n > most {
				t.Fatalf("%d requests pending with %d left, want at least one and at most the limit", n, left)
			}
			for i := range producers {
				p := node.At("t", int32(i))
				p.Mu.Lock()
				n := len(p.Pending)
				p.Mu.Unlock()
				p.Finish(n)
				left -= n
			}
		}
		for i, c := range all {
			for sequence := range pipeline {
				kafkatest.WantProduced(t, c.Receive(), fmt.Sprintf("%d:0@%d,0", i, sequence))
			}
		}
		synctest.Wait()
		if mem := server.ReservedBytes(h.Server); mem != 0 {
			t.Errorf("%d bytes still reserved, want 0", mem)
		}
		h.WantNoLog()
	})
}

// Budgets smaller than any request admit one request at a time, without deadlock.
func TestTinyBudgetsDoNotDeadlock(t *testing.T) {
	const connections, rounds = 8, 30
	node := fakenode.New()
	node.AddTopic("t", 2*connections)
	synctest.Test(t, func(t *testing.T) {
		h := servertest.Start(t, server.Config{QueuedRequestBytesMax: 1}, node)
		defer h.Stop()
		kinds := &h.Server.Budgets
		for _, b := range []*memlimit.Budget{&kinds.ProducePartitions, &kinds.Requests, &kinds.Decoded, &kinds.Responses} {
			b.SetLimit(1)
		}
		for k := range connections {
			c := h.Client()
			defer c.Close()
			metadata := kafkatest.Metadata(9, strings.Repeat("long", 8_000), "t")
			for i := range rounds {
				req := kafkatest.Produce(9, -1, map[string][][]byte{"t": make([][]byte, 2)})
				for j := range req.Topics[0].Partitions {
					p := &req.Topics[0].Partitions[j]
					p.Partition, p.Records = int32(2*k+j), kafkatest.Batch(batch.ProducerID(k), 0, batch.Sequence(i), 1, strings.Repeat("x", i*37%3000))
				}
				fetch := kafkatest.Fetch(12, 0, 0)
				fetch.Topics[0].Partitions[0].Partition, fetch.Topics[0].Partitions[1].Partition = int32(2*k), int32(2*k+1)
				c.Send(req, req, metadata, fetch)
			}
			go func() {
				for i := range rounds {
					for range 2 {
						for _, p := range c.Receive().(*kmsg.ProduceResponse).Topics[0].Partitions {
							if p.ErrorCode != 0 || p.BaseOffset/2 != int64(i) {
								t.Errorf("connection %d round %d: unexpected produce result %+v", k, i, p)
							}
						}
					}
					if topics := c.Receive().(*kmsg.MetadataResponse).Topics; len(topics) != 2 || topics[0].ErrorCode != 17 || topics[1].ErrorCode != 0 {
						t.Errorf("connection %d round %d: unexpected metadata for %d topics", k, i, len(topics))
					}
					if got := kafkatest.FormatFetch(t, c.Receive().(*kmsg.FetchResponse)); strings.Count(got, ":0<") != 2 {
						t.Errorf("connection %d round %d: fetch = %s, want no errors", k, i, got)
					}
				}
			}()
		}
		synctest.Wait()
		for _, b := range []*memlimit.Budget{&kinds.Produce, &kinds.ProducePartitions, &kinds.Requests, &kinds.Decoded, &kinds.Responses} {
			if b.Reserved() != 0 || b.Waiters() > 0 {
				t.Errorf("%d bytes reserved and %d waiters, want 0", b.Reserved(), b.Waiters())
			}
		}
	})
}

// A wait for memory ends when the server stops or the connection is closed.
func TestMemoryWaitEndsOnStopOrClose(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		node := fakenode.New()
		node.AddTopic("t", 1)
		p := node.At("t", 0)
		p.SubmitGate = make(chan struct{})
		h := servertest.Start(t, server.Config{QueuedRequestBytesMax: 1, ConnectionIdleMax: -1}, node)
		produces := &h.Server.Budgets.Produce
		stalled, holds, waits := h.Client(), h.Client(), h.Client()
		unknown := kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, ""))
		unknown.Topics[0].Topic = "unknown"
		stalled.Send(unknown) // the response is never read
		synctest.Wait()
		slow := kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, ""))
		slow.TimeoutMillis = 600_000
		holds.Send(slow)
		synctest.Wait()
		stalled.Send(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")))
		waits.Send(kafkatest.ProduceOne(9, -1, kafkatest.Plain(1, "")))
		synctest.Wait()
		if n := produces.Waiters(); n != 2 {
			t.Fatalf("unexpected number of waiters: %d", n)
		}
		time.Sleep(server.StallTimeout + 2*request.Tick)
		synctest.Wait()
		h.WantLog("client stalled while reading a response", "connections=1")
		stalled.Close()
		if n := produces.Waiters(); n != 1 {
			t.Fatalf("unexpected number of waiters: %d", n)
		}
		began := time.Now()
		h.Cancel()
		waits.WantClosed()
		close(p.SubmitGate)
		kafkatest.WantProduced(t, holds.Receive(), storedAt(0))
		holds.Close()
		h.Stop()
		if took := time.Since(began); took > 0 || produces.Reserved() != 0 {
			t.Errorf("stopped after %v with %d bytes reserved, want at once and 0", took, produces.Reserved())
		}
	})
}
