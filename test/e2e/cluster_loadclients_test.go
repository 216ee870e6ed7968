//go:build integration

package e2e

import (
	"context"
	"fmt"
	"math"
	"net"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// loadClient is one client of a load. A raw client uses one node and moves to the next on errors.
type loadClient struct {
	*load
	*storedRecords
	progress *atomic.Int64
	node     int
	conn     *rawclient.Client
	ticker   *time.Ticker // set for a rate-limited client
	newest   [][]byte     // the last five batches of an idempotent producer
}

// loadRequestTimeout is the raw clients' request timeout. They disconnect after twice as long.
const loadRequestTimeout = 500 * time.Millisecond

// connect returns the connection to the current node. If the dial fails, it moves on and returns
// nil.
func (k *loadClient) connect() *rawclient.Client {
	if k.conn == nil {
		var err error
		if k.conn, err = rawclient.Dial(k.c.Addr(k.node), rawclient.Options{Timeout: 2 * loadRequestTimeout}); err != nil {
			k.conn = nil
			k.nextNode()
		}
	}
	return k.conn
}

func (k *loadClient) disconnect() {
	if k.conn != nil {
		_ = k.conn.Close()
		k.conn = nil
	}
}

// nextNode disconnects, selects the next node and backs off.
func (k *loadClient) nextNode() {
	k.disconnect()
	k.node = (k.node + 1) % k.c.Nodes()
	k.pause()
}

// pause yields CPU time to the nodes, which share the machine with the clients.
func (k *loadClient) pause() {
	select {
	case <-time.After(5 * time.Millisecond):
	case <-k.stop:
	}
}

// success records an acknowledgment.
func (k *loadClient) success(text string, offset batch.Offset) {
	if had, known := k.offsets[text]; known && had != offset {
		k.t.Errorf("%q was acknowledged at %d and again at %d", text, had, offset)
	}
	k.offsets[text] = offset
	k.progress.Add(1)
	k.noteGap()
	acked := &k.acked[k.partition]
	for had := acked.Load(); had <= int64(offset) && !acked.CompareAndSwap(had, int64(offset)+1); had = acked.Load() {
	}
}

// attempt pipelines batches and returns the responses, which are fewer if the connection closes.
func (k *loadClient) attempt(raw [][]byte) (responses []rawclient.ProduceResult) {
	conn := k.connect()
	if conn == nil {
		return nil
	}
	var reqs []kmsg.Request
	for _, r := range raw {
		req := rawclient.ProduceRequest(rawclient.ProduceVersion, k.topic, k.partition, r)
		req.TimeoutMillis = int32(loadRequestTimeout / time.Millisecond)
		reqs = append(reqs, req)
	}
	if conn.SendAll(reqs...) != nil {
		k.nextNode()
		return nil
	}
	for range raw {
		a, err := rawtest.ReceiveProduce(conn)
		if err != nil {
			break
		}
		responses = append(responses, a)
	}
	if len(responses) < len(raw) || slices.ContainsFunc(responses, func(a rawclient.ProduceResult) bool { return a.Code != 0 }) {
		k.nextNode()
	}
	return responses
}

// idempotent sends five batches at a time and retries until all are stored.
func (k *loadClient) idempotent() { k.produce(math.MaxInt, 0, 0) }

// steady sends five batches every 25 ms, at most half of the achievable rate.
func (k *loadClient) steady() { k.produce(math.MaxInt, 0, 25*time.Millisecond) }

// produce sends the given number of batches of about size bytes, five at a time, retrying until
// they are stored. It starts a window at each interval, or after a short pause if every is 0.
func (k *loadClient) produce(batches, size int, every time.Duration) {
	const window = 5
	id := batch.ProducerID(-1)
	for id == -1 && !k.halted() {
		id = k.newID()
	}
	for sequence := batch.Sequence(0); int(sequence) < batches && !k.halted(); sequence += window {
		var raw [][]byte
		for i := range batch.Sequence(window) {
			text := fmt.Sprintf("%s: %-*d", k.producer, size, sequence+i)
			k.order = append(k.order, text)
			raw = append(raw, rawclient.Idempotent(id, 0, sequence+i, []byte(text)).Bytes())
		}
		k.newest = raw
		k.deliver()
		k.pace(every)
	}
}

// deliver pipelines the newest batches and retries until all succeed.
func (k *loadClient) deliver() {
	texts := k.order[len(k.order)-len(k.newest):]
	for stored, began := 0, time.Now(); stored < len(texts) && !k.t.Failed(); {
		if time.Since(began) > 3*waitTimeout {
			k.t.Errorf("%.40q not stored after %v", texts[stored], 3*waitTimeout)
		}
		stored = 0
		for i, a := range k.attempt(k.newest) {
			allowed := k.retriable
			if stored < i { // an earlier batch failed
				allowed = append(slices.Clone(allowed), codeOutOfOrder)
			}
			k.recordCode("idempotent produce", a.Code, allowed...)
			if a.Code == 0 {
				stored++
				k.success(texts[i], a.Base)
			}
		}
	}
}

// pace waits until the next batches are due.
func (k *loadClient) pace(every time.Duration) {
	if every == 0 {
		k.pause()
		return
	}
	if k.ticker == nil {
		k.ticker = time.NewTicker(every)
	}
	select {
	case <-k.ticker.C:
	case <-k.stop:
	}
}

// plain sends one non-idempotent batch at a time and retries until it is stored. An attempt has an
// unknown outcome if it gets no response, or an error that does not rule out the write.
func (k *loadClient) plain() {
	for number := 0; !k.halted(); number++ {
		text := fmt.Sprintf("%s: %d", k.producer, number)
		k.order = append(k.order, text)
		for stored := false; !stored && !k.t.Failed(); {
			responses := k.attempt([][]byte{rawclient.Plain([]byte(text)).Bytes()})
			if len(responses) == 0 {
				k.unknownOutcomes[text]++
				continue
			}
			code := responses[0].Code
			k.recordCode("non-idempotent produce", code, k.retriable...)
			switch code {
			case 0:
				stored = true
				k.success(text, responses[0].Base)
			case codeTimedOut, codeNotEnoughReplicasAfterAppend:
				k.unknownOutcomes[text]++
			}
		}
		k.pause()
	}
}

// franz produces with franz-go, fifty records in flight. Every record must be delivered.
func (k *loadClient) franz() {
	const inFlight, timeout = 50, 2 * loadRequestTimeout
	client, err := verify.NewClient(verify.ClientOptions{
		Brokers: k.c.Addrs(), Dial: (&net.Dialer{Timeout: timeout}).DialContext, BatchBytes: 16 << 10, Buffered: inFlight,
		RequestTimeout: timeout, TimeoutOverhead: timeout, Backoff: 20 * time.Millisecond,
	})
	if err != nil {
		k.t.Error(err)
		return
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(k.t.Context(), 3*waitTimeout)
	defer cancel()
	for number := 0; !k.halted(); {
		var records []*kgo.Record
		for range inFlight {
			text := fmt.Sprintf("%s: %d", k.producer, number)
			number++
			k.order = append(k.order, text)
			records = append(records, &kgo.Record{Topic: k.topic.Name, Partition: k.partition, Value: []byte(text)})
		}
		for _, result := range client.ProduceSync(ctx, records...) {
			if result.Err != nil {
				k.t.Errorf("deliver %q: %v", result.Record.Value, result.Err)
				return
			}
			k.success(string(result.Record.Value), batch.Offset(result.Record.Offset))
		}
		k.pause()
	}
}

// consume fetches continuously and checks that the end offset, on any node, covers all acknowledged
// records.
func (k *loadClient) consume() {
	const notAvailable = 78
	next := batch.Offset(0)
	for !k.halted() {
		conn := k.connect()
		if conn == nil {
			continue
		}
		acked := batch.Offset(k.acked[k.partition].Load())
		start, end, err := conn.Offsets(k.topic, k.partition)
		if err != nil {
			if codeOf(err) != 0 {
				k.recordCode("ListOffsets", codeOf(err), codeNotLeader, codeLeaderNotAvailable, notAvailable)
			}
			k.nextNode()
			continue
		}
		if end < acked || end < next {
			k.t.Errorf("node %d: end offset = %d, want at least %d (acknowledged) and %d (consumed)", k.node+1, end, acked, next)
		}
		if next < start {
			next = start // records were deleted
		}
		a, err := conn.Fetch(rawclient.FetchVersion, k.topic, k.partition, next, loadRequestTimeout/5)
		if err != nil {
			k.nextNode()
			continue
		}
		if a.Code == codeOffsetOutOfRange && int64(next) < k.deleting.Load() {
			// deleted since ListOffsets
			continue
		}
		k.recordCode("fetch", a.Code, codeNotLeader)
		if a.Code != 0 {
			k.nextNode()
			continue
		}
		for _, b := range a.Batches {
			for i, record := range b.Records {
				k.seen[k.partition][b.BaseOffset+batch.Offset(i)] = string(record)
			}
			next = b.NextOffset()
		}
		k.progress.Add(1)
		k.pause()
	}
}

// requestIDs requests producer IDs from each node in turn.
func (k *loadClient) requestIDs() {
	const ofEach = 20
	for !k.halted() {
		for range ofEach {
			if k.newID() == -1 {
				break
			}
			k.progress.Add(1)
		}
		k.nextNode()
	}
}

// newID requests a producer ID, which must be unique. It returns -1 after a retriable failure.
func (k *loadClient) newID() batch.ProducerID {
	conn := k.connect()
	if conn == nil {
		return -1
	}
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version, req.ProducerID, req.ProducerEpoch = 4, -1, -1
	a, err := rawclient.Roundtrip[*kmsg.InitProducerIDResponse](conn, req)
	if err != nil {
		k.nextNode()
		return -1
	}
	k.recordCode("InitProducerId", a.ErrorCode, codeCoordinatorLoading)
	if a.ErrorCode != 0 {
		return -1
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if other, given := k.ids[a.ProducerID]; given || a.ProducerID < 0 || a.ProducerEpoch != 0 {
		k.t.Errorf("%s got ID %d with epoch %d, want an unused ID with epoch 0 (used by %q)", k.producer, a.ProducerID, a.ProducerEpoch, other)
	}
	k.ids[a.ProducerID] = k.producer
	return batch.ProducerID(a.ProducerID)
}
