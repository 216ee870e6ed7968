package e2e

import (
	"context"
	"fmt"
	"math"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/verify/rawclient"
)

// loadClient is one of the clients. The raw ones are at one node, and go on to the next when it does not serve them.
type loadClient struct {
	*load
	*storedRecords
	progress *atomic.Int64
	node     int
	conn     *rawclient.Client
	ticker   *time.Ticker // of one that sends at a pace
	newest   [][]byte     // the last five batches of an idempotent one
}

// answerWithin is what the raw clients ask for, and after twice that they hang up.
const answerWithin = 500 * time.Millisecond

// at returns the connection to the node where this client is, or moves on.
func (k *loadClient) at() *rawclient.Client {
	if k.conn == nil {
		var err error
		if k.conn, err = rawclient.Dial(k.c.Addr(k.node), rawclient.Options{Timeout: 2 * answerWithin}); err != nil {
			k.conn = nil
			k.moveOn()
		}
	}
	return k.conn
}

func (k *loadClient) hangUp() {
	if k.conn != nil {
		_ = k.conn.Close()
		k.conn = nil
	}
}

// moveOn goes on to the next node after a moment.
func (k *loadClient) moveOn() {
	k.hangUp()
	k.node = (k.node + 1) % k.c.Nodes()
	k.pause()
}

// pause leaves time to the nodes, which share the machine with their clients.
func (k *loadClient) pause() {
	select {
	case <-time.After(5 * time.Millisecond):
	case <-k.stop:
	}
}

// success notes that a record is stored.
func (k *loadClient) success(text string, offset batch.Offset) {
	if had, known := k.offsets[text]; known && had != offset {
		k.t.Errorf("%q was stored at %d, and is now at %d", text, had, offset)
	}
	k.offsets[text] = offset
	k.progress.Add(1)
	k.noteGap()
	acked := &k.acked[k.partition]
	for had := acked.Load(); had <= int64(offset) && !acked.CompareAndSwap(had, int64(offset)+1); had = acked.Load() {
	}
}

// attempt sends batches in flight together and returns the answers, fewer when the connection ends.
func (k *loadClient) attempt(raw [][]byte) (answers []rawclient.ProduceResult) {
	conn := k.at()
	if conn == nil {
		return nil
	}
	var reqs []kmsg.Request
	for _, r := range raw {
		req := rawclient.ProduceRequest(rawclient.ProduceVersion, k.topic, k.partition, r)
		req.TimeoutMillis = int32(answerWithin / time.Millisecond)
		reqs = append(reqs, req)
	}
	if conn.SendAll(reqs...) != nil {
		k.moveOn()
		return nil
	}
	for range raw {
		a, err := conn.ReceiveProduce()
		if err != nil {
			break
		}
		answers = append(answers, a)
	}
	if len(answers) < len(raw) || slices.ContainsFunc(answers, func(a rawclient.ProduceResult) bool { return a.Code != 0 }) {
		k.moveOn()
	}
	return answers
}

// idempotent sends five batches at a time, and again until all are stored.
func (k *loadClient) idempotent() { k.produce(math.MaxInt, 0, 0) }

// steady sends five batches each 25 ms: half of what it could at least.
func (k *loadClient) steady() { k.produce(math.MaxInt, 0, 25*time.Millisecond) }

// produce sends so many batches, of about that size, five at a time, and again until all are stored. Every so often it sends
// the next five, 0: a moment after the last ones are stored.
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

// deliver sends the newest batches together, and again until all are answered with success.
func (k *loadClient) deliver() {
	texts := k.order[len(k.order)-len(k.newest):]
	for stored, begun := 0, time.Now(); stored < len(texts) && !k.t.Failed(); {
		if time.Since(begun) > 3*patience {
			k.t.Errorf("%.40q is not stored after %v", texts[stored], 3*patience)
		}
		stored = 0
		for i, a := range k.attempt(k.newest) {
			right := k.notNow
			if stored < i { // behind one that is not stored
				right = append(slices.Clone(right), codeOutOfOrder)
			}
			k.told("produce of an idempotent producer", a.Code, right...)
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

// plain sends one batch without an id at a time, and again until it is stored. It is in doubt after an answer that does not
// say that the batch was not stored, and after none.
func (k *loadClient) plain() {
	for number := 0; !k.halted(); number++ {
		text := fmt.Sprintf("%s: %d", k.producer, number)
		k.order = append(k.order, text)
		for stored := false; !stored && !k.t.Failed(); {
			answers := k.attempt([][]byte{rawclient.Plain([]byte(text)).Bytes()})
			if len(answers) == 0 {
				k.doubt[text]++
				continue
			}
			code := answers[0].Code
			k.told("produce without an id", code, k.notNow...)
			switch code {
			case 0:
				stored = true
				k.success(text, answers[0].Base)
			case codeTimedOut, codeCutOff:
				k.doubt[text]++
			}
		}
		k.pause()
	}
}

// franz has franz-go deliver record after record, fifty in flight. All must be delivered.
func (k *loadClient) franz() {
	client, err := kgo.NewClient(kgo.SeedBrokers(k.c.Addrs()...), kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0),
		kgo.ProduceRequestTimeout(2*answerWithin), kgo.RequestTimeoutOverhead(2*answerWithin), kgo.DialTimeout(2*answerWithin),
		kgo.MetadataMinAge(50*time.Millisecond), kgo.RetryBackoffFn(func(int) time.Duration { return 20 * time.Millisecond }),
		kgo.StopProducerOnDataLossDetected(),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	if err != nil {
		k.t.Error(err)
		return
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(k.t.Context(), 3*patience)
	defer cancel()
	for number := 0; !k.halted(); {
		var records []*kgo.Record
		for range 50 {
			text := fmt.Sprintf("%s: %d", k.producer, number)
			number++
			k.order = append(k.order, text)
			records = append(records, &kgo.Record{Topic: k.topic.Name, Partition: k.partition, Value: []byte(text)})
		}
		for _, result := range client.ProduceSync(ctx, records...) {
			if result.Err != nil {
				k.t.Errorf("%q is not delivered: %v", result.Record.Value, result.Err)
				return
			}
			k.success(string(result.Record.Value), batch.Offset(result.Record.Offset))
		}
		k.pause()
	}
}

// consume reads on and on, and asks where the end is. What was answered before is before the end, wherever that is asked.
func (k *loadClient) consume() {
	const notAvailable = 78
	next := batch.Offset(0)
	for !k.halted() {
		conn := k.at()
		if conn == nil {
			continue
		}
		acked := batch.Offset(k.acked[k.partition].Load())
		start, end, err := conn.Offsets(k.topic, k.partition)
		if err != nil {
			if codeOf(err) != 0 {
				k.told("the end", codeOf(err), codeNotLeader, codeLeaderNotAvailable, notAvailable)
			}
			k.moveOn()
			continue
		}
		if end < acked || end < next {
			k.t.Errorf("node %d: the end is %d; answered was up to %d, and read up to %d", k.node+1, end, acked, next)
		}
		if next < start {
			next = start // records were deleted
		}
		a, err := conn.Fetch(rawclient.FetchVersion, k.topic, k.partition, next, answerWithin/5)
		if err != nil {
			k.moveOn()
			continue
		}
		if a.Code == codeOffsetOutOfRange && int64(next) < k.deleting.Load() { // they were deleted meanwhile
			continue
		}
		k.told("fetch", a.Code, codeNotLeader)
		if a.Code != 0 {
			k.moveOn()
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

// askForIDs asks all nodes for producer ids, some of each.
func (k *loadClient) askForIDs() {
	const ofEach = 20
	for !k.halted() {
		for range ofEach {
			if k.newID() == -1 {
				break
			}
			k.progress.Add(1)
		}
		k.moveOn()
	}
}

// newID asks for a producer id, which nobody may have got before. -1: not now.
func (k *loadClient) newID() batch.ProducerID {
	conn := k.at()
	if conn == nil {
		return -1
	}
	req := kmsg.NewPtrInitProducerIDRequest()
	req.Version, req.ProducerID, req.ProducerEpoch = 4, -1, -1
	a, err := rawclient.Roundtrip[*kmsg.InitProducerIDResponse](conn, req)
	if err != nil {
		k.moveOn()
		return -1
	}
	k.told("producer id", a.ErrorCode, codeCoordinatorLoading)
	if a.ErrorCode != 0 {
		return -1
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if other, given := k.ids[a.ProducerID]; given || a.ProducerID < 0 || a.ProducerEpoch != 0 {
		k.t.Errorf("%s got id %d with epoch %d, which %q has", k.producer, a.ProducerID, a.ProducerEpoch, other)
	}
	k.ids[a.ProducerID] = k.producer
	return batch.ProducerID(a.ProducerID)
}
