package e2e

import (
	"fmt"
	"sync"
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// The same batch sent on 32 connections at once is stored once and gets 32 identical responses. In
// the first of 50 rounds the producer is unknown to the partition.
func TestConcurrentRetriesAreStoredOnce(t *testing.T) {
	t.Parallel()
	const connections, rounds, perBatch = 32, 50, 3
	b := sharedBroker(t)
	c := dial(t, b)
	topic := newTopic(t, c, 1)
	id := newProducerID(t, c)
	var clients []*rawclient.Client
	for range connections {
		clients = append(clients, dial(t, b))
	}
	var log [][]byte
	for round := range rounds {
		records := payloads(fmt.Sprintf("round %d", round), perBatch)
		raw := rawclient.Idempotent(id, 0, batch.Sequence(round*perBatch), records...).Bytes()
		req := rawclient.ProduceRequest(rawclient.ProduceVersion, topic, 0, raw)
		var frames [connections][]byte
		for i, client := range clients {
			frames[i], _ = client.Frame(req) // encode in advance so that the writes race
		}
		start := make(chan struct{})
		var done sync.WaitGroup
		for i, client := range clients {
			done.Go(func() {
				<-start
				if err := client.SendRaw(frames[i]); err != nil {
					t.Errorf("round %d connection %d: %v", round, i, err)
				}
			})
		}
		close(start)
		done.Wait()
		for i, client := range clients {
			a := readProduceResponse(t, client, req)
			if want := batch.Offset(round * perBatch); a.Code != 0 || a.Base != want {
				t.Fatalf("round %d connection %d: code %d offset %d, want 0 and %d", round, i, a.Code, a.Base, want)
			}
		}
		log = append(log, records...)
	}
	mustHold(t, c, topic, log)
}

// readProduceResponse decodes the next frame as a flexible Produce response.
func readProduceResponse(t *testing.T, c *rawclient.Client, req *kmsg.ProduceRequest) rawclient.ProduceResult {
	t.Helper()
	frame, err := c.ReceiveFrame()
	if err != nil {
		t.Fatal(err)
	}
	if len(frame) < 5 {
		t.Fatalf("response has only %d bytes", len(frame))
	}
	resp := req.ResponseKind()
	if err := resp.ReadFrom(frame[5:]); err != nil {
		// skip the correlation ID and empty tagged fields
		t.Fatal(err)
	}
	a, err := rawclient.ProduceResultOf(resp)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

// Five produce requests in one write are stored and acknowledged in order, as are their retries.
func TestPipelinedBatchesAreStoredInOrder(t *testing.T) {
	t.Parallel()
	p := newProducerOn(t, sharedBroker(t))

	for round := range 20 {
		var reqs []kmsg.Request
		var bases []batch.Offset
		for i := range 5 {
			sequence := batch.Sequence(p.next())
			reqs = append(reqs, p.request(p.bytes(0, sequence, 1+i)))
			bases = append(bases, p.next())
			p.markStored(0, sequence, 1+i)
		}

		noError(t, p.c.SendAll(append(reqs, reqs...)...))
		for i, a := range p.responses(10) {
			if a.Code != 0 || a.Base != bases[i%5] {
				t.Fatalf("round %d response %d: code %d offset %d, want 0 and %d", round, i, a.Code, a.Base, bases[i%5])
			}
		}
	}
	p.mustHold(t, p.c, 0)
}
