package producer

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// rejection is a producer whose broker has rejected a batch, and has not yet responded to the batch
// behind it.
type rejection struct {
	broker   *scriptedBroker
	producer *Producer
	behind   attempt
	results  []<-chan error // of the records in the two batches
}

// startRejection returns once a record of another topic, whose response follows the rejection, has
// its result. That shows that franz-go has failed both batches, and that other partitions go on.
func startRejection(t *testing.T, properties string) rejection {
	t.Helper()
	b := startScripted(t)
	p := open(t, b.addr(), eager+properties)
	storeOne(t, b, p)
	first := sendLater(t, p, "rejected")
	rejected := <-b.attempts
	otherResult := make(chan error, 1)
	p.SendAsync(t.Context(), Record{Topic: "other"}, func(_ Metadata, err error) { otherResult <- err })
	other := <-b.attempts
	second := sendLater(t, p, "behind")
	behind := <-b.attempts
	rejected.respond(kerr.InvalidRecord)
	other.respond(nil)
	if err := <-otherResult; err != nil {
		t.Fatal(err)
	}
	return rejection{b, p, behind, []<-chan error{first, second}}
}

// franz-go gives a batch's error to the batches in flight behind it, and ignores their responses.
func TestOutcomeBehindRejectedBatch(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		properties string
		then       func(rejection)
		want       error
	}{
		"out of sequence":     {"", func(r rejection) { r.behind.respond(kerr.OutOfOrderSequenceNumber) }, ErrNotStored},
		"stored":              {"", func(r rejection) { r.behind.respond(nil) }, ErrInDoubt},
		"request timeout":     {"", func(r rejection) { r.behind.respond(kerr.RequestTimedOut) }, ErrInDoubt},
		"lost response":       {"", func(r rejection) { r.behind.conn.Close() }, ErrInDoubt},
		"without idempotence": {"enable.idempotence=false", func(r rejection) { r.behind.respond(nil) }, ErrInDoubt},
		"delivery timeout": {"", func(r rejection) {
			r.producer.mu.Lock()
			defer r.producer.mu.Unlock()
			r.producer.lanes[regularLane].cohort.timer.Reset(0)
		}, ErrInDoubt},
		"shutdown": {"", func(r rejection) {
			ctx, cancel := context.WithCancel(t.Context())
			cancel()
			_ = r.producer.Shutdown(ctx) // reports only that ctx has ended
		}, ErrInDoubt},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := startRejection(t, c.properties)
			c.then(r)
			for _, result := range r.results {
				wantOutcome(t, <-result, c.want, kerr.InvalidRecord)
			}
		})
	}
}

// A later record of the partition does not overtake the undecided ones, even if it fails at once.
func TestResultsBehindUndecidedRecordsKeepTheirOrder(t *testing.T) {
	t.Parallel()
	r := startRejection(t, "")
	p := r.producer
	later, err := newSend(p.config, Record{Topic: "t"}, nil)
	if err != nil {
		t.Fatal(err)
	}
	inOrder := make(chan bool, 1)
	later.done = func(Metadata, error) { inOrder <- len(r.results[1]) == 1 }
	if err := p.admit(t.Context(), later, time.Time{}); err != nil {
		t.Fatal(err)
	}
	later.record.Partition = 0
	p.finish(&later.record, kerr.TopicAuthorizationFailed)
	r.behind.respond(kerr.OutOfOrderSequenceNumber)
	if !<-inOrder {
		t.Error("the later record got its result first")
	}
}

// traffic shows a ledger the requests and responses of one partition.
type traffic struct {
	*ledger
	inFlight []batch.Identity
}

func (tr *traffic) encode() { countingCompressor{ledger: tr.ledger}.Compress(nil, nil) }

// write writes the batch that was encoded, which has one record.
func (tr *traffic) write(epoch batch.Epoch, sequence batch.Sequence) {
	b := batch.Identity{Epoch: epoch, First: sequence, Last: sequence}
	tr.inFlight = append(tr.inFlight, b)
	tr.beginRequest(requestBatches{{}: b})
}

func (tr *traffic) send(epoch batch.Epoch, sequence batch.Sequence) {
	tr.encode()
	tr.write(epoch, sequence)
}

func (tr *traffic) respond(responses ...*kerr.Error) {
	for _, err := range responses {
		tr.noteResponse(partitionID{}, tr.inFlight[0], err, "")
		tr.endRequest(requestBatches{{}: tr.inFlight[0]})
		tr.inFlight = tr.inFlight[1:]
	}
}

// A record fails after batch 1 is rejected, while another batch is encoded but not yet written.
func TestUndecidedRecordAwaitsEveryBatchBehindTheRejection(t *testing.T) {
	gap := kerr.OutOfOrderSequenceNumber
	for name, c := range map[string]struct {
		then func(*traffic)
		want outcome
	}{
		"not written":              {func(*traffic) {}, undecided},
		"in flight":                {func(tr *traffic) { tr.write(0, 2) }, undecided},
		"rejected":                 {func(tr *traffic) { tr.write(0, 2); synctest.Wait(); tr.respond(gap) }, notStored},
		"stored":                   {func(tr *traffic) { tr.write(0, 2); tr.respond(nil) }, inDoubt},
		"second of two stored":     {func(tr *traffic) { tr.write(0, 2); tr.send(0, 3); tr.respond(gap, nil) }, inDoubt},
		"of another partition":     {func(tr *traffic) { tr.beginRequest(requestBatches{{index: 1}: {}}) }, notStored},
		"of a new epoch":           {func(tr *traffic) { tr.write(1, 0); tr.respond(nil); tr.send(1, 1) }, notStored},
		"new epoch behind the old": {func(tr *traffic) { tr.write(0, 2); tr.send(1, 0) }, undecided},
		"delivery timeout":         {func(tr *traffic) { tr.noteIgnored() }, inDoubt},
		"unexpected traffic":       {func(tr *traffic) { tr.doubtAll() }, inDoubt},
	} {
		synctest.Test(t, func(t *testing.T) {
			tr := &traffic{ledger: newLedger(func() uint64 { return 1 }, new(sync.Map))}
			defer tr.doubtAll()
			tr.send(0, 0)
			tr.send(0, 1)
			tr.respond(nil, kerr.InvalidRecord)
			tr.encode()
			got := undecided
			go func() { got = tr.awaitOutcome(partitionName{}, 1, kerr.InvalidRecord) }()
			synctest.Wait()
			c.then(tr)
			if synctest.Wait(); got != c.want {
				t.Errorf("%s: outcome = %v, want %v", name, got, c.want)
			}
		})
	}
}

// A retry is rejected, which fails the record in batch 1.
func TestOutcomeBehindRetriedBatch(t *testing.T) {
	retriable, gap, invalid := kerr.NotEnoughReplicas, kerr.OutOfOrderSequenceNumber, kerr.InvalidTimestamp
	for name, c := range map[string]struct {
		sent      []batch.Sequence
		responses []*kerr.Error
		want      outcome
	}{
		"rejected behind an error":           {[]batch.Sequence{0, 1, 0, 1}, []*kerr.Error{retriable, gap, nil, invalid}, notStored},
		"stored behind an error":             {[]batch.Sequence{0, 1, 0, 1}, []*kerr.Error{retriable, nil, nil, invalid}, inDoubt},
		"rejected behind an unwritten batch": {[]batch.Sequence{1, 0, 1}, []*kerr.Error{gap, nil, invalid}, notStored},
		"stored behind an unwritten batch":   {[]batch.Sequence{1, 0}, []*kerr.Error{nil, invalid}, inDoubt},
		"stored before a needless retry":     {[]batch.Sequence{0, 1, 0}, []*kerr.Error{nil, nil, invalid}, inDoubt},
		"stored behind a needless retry":     {[]batch.Sequence{0, 0, 1}, []*kerr.Error{nil, invalid, nil}, inDoubt},
	} {
		tr := &traffic{ledger: newLedger(func() uint64 { return 1 }, new(sync.Map))}
		for i, sequence := range c.sent {
			tr.send(0, sequence)
			tr.respond(c.responses[i])
		}
		if got := tr.outcomeOf(partitionName{}, 1, invalid); got != c.want {
			t.Errorf("%s: outcome = %v, want %v", name, got, c.want)
		}
	}
}
