package broker_test

import (
	"bytes"
	"fmt"
	"math/rand/v2"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// withholdingConn sends the last bytes of a write only at the next call of release.
type withholdingConn struct {
	net.Conn
	withhold int
	held     []byte
}

func (c *withholdingConn) Write(b []byte) (int, error) {
	c.held = bytes.Clone(b[len(b)-c.withhold:])
	_, err := c.Conn.Write(b[:len(b)-c.withhold])
	return len(b), err
}

func (c *withholdingConn) release() {
	c.withhold = 0
	_, _ = c.Write(c.held)
}

// pipeliner is an idempotent producer with a connection and a topic of its own.
type pipeliner struct {
	*rawclient.Client
	conn  *withholdingConn
	topic rawclient.Topic
	id    batch.ProducerID
}

func newPipeliner(t *testing.T, addr, topic string) *pipeliner {
	t.Helper()
	socket, err := net.Dial("tcp", addr)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = socket.Close() })
	conn := &withholdingConn{Conn: socket}
	c := rawclient.New(conn, rawclient.Options{Timeout: time.Minute})
	p := &pipeliner{Client: c, conn: conn}
	if p.topic, err = rawtest.CreateTopic(c, topic, 1); err != nil {
		t.Fatal(err)
	}
	if p.id, _, err = c.InitProducerID(); err != nil {
		t.Fatal(err)
	}
	return p
}

// value returns record i. One in 50 is too large for the WAL.
func (p *pipeliner) value(i int) []byte {
	size := 600 + i%7*100
	if i%50 == 49 {
		size = 60 << 10
	}
	return fmt.Appendf(nil, "%s %d %s", p.topic.Name, i, strings.Repeat("x", size))
}

func (p *pipeliner) request(i int) *kmsg.ProduceRequest {
	return rawclient.ProduceRequest(9, p.topic, 0, rawclient.Idempotent(p.id, 0, batch.Sequence(i), p.value(i)).Bytes())
}

// wantStored receives the response for record i.
func (p *pipeliner) wantStored(t *testing.T, i int) {
	t.Helper()
	if r, err := rawtest.ReceiveProduce(p.Client); err != nil || r.Code != 0 || r.Base != batch.Offset(i) {
		t.Errorf("%s, record %d: %+v, %v", p.topic.Name, i, r, err)
	}
}

// wantLog checks that the topic has exactly the first n records.
func (p *pipeliner) wantLog(t *testing.T, n int) {
	t.Helper()
	batches, _, err := p.ReadLog(rawclient.FetchVersion, p.topic, 0)
	if err != nil || len(batches) != n {
		t.Errorf("%s has %d batches, want %d: %v", p.topic.Name, len(batches), n, err)
	}
	for i, b := range batches {
		if !bytes.Equal(b.Records[0], p.value(i)) {
			t.Errorf("%s, offset %d: value = %.20q", p.topic.Name, i, b.Records[0])
		}
	}
}

// Pipelined batches keep their order around large requests, partial ones and those of other APIs.
func TestPipelinedBatchesAreStoredOnceAndInOrder(t *testing.T) {
	addr := start(t, testConfig(t)).Addr()
	var running sync.WaitGroup
	for n := range uint64(3) {
		p, rng := newPipeliner(t, addr, fmt.Sprint("t", n)), rand.New(rand.NewPCG(n, 1))
		running.Go(func() {
			sent := 0
			for !t.Failed() && sent < 200 {
				var requests []kmsg.Request
				count, other := 1+rng.IntN(5), rng.IntN(8) == 0
				for i := range count {
					requests = append(requests, p.request(sent+i))
				}
				if other {
					requests = append(requests, kmsg.NewPtrApiVersionsRequest())
				}
				// The responses to complete requests must not wait for the rest of the last one.
				p.conn.withhold = rng.IntN(2) * rng.IntN(12)
				_ = p.SendAll(requests...)
				for range count - 1 {
					p.wantStored(t, sent)
					sent++
				}
				p.conn.release()
				p.wantStored(t, sent)
				if sent++; other {
					if _, err := p.Receive(); err != nil {
						t.Error(err)
					}
				}
			}
			p.wantLog(t, sent)
		})
	}
	running.Wait()
}
