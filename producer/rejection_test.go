package producer

import (
	"context"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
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
// its result. That shows that the producer has failed both batches, and that other partitions go on.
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

// The batches in flight behind a rejected one fail with its error, and their responses decide their outcome.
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
		"delivery timeout":    {"", func(r rejection) { expire(r.producer) }, ErrInDoubt},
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
			wantOutcome(t, <-r.results[0], ErrNotStored, kerr.InvalidRecord)
			wantOutcome(t, <-r.results[1], c.want, kerr.InvalidRecord)
		})
	}
}

// A later record of the partition does not overtake the undecided ones, even if it fails at once.
func TestResultsBehindUndecidedRecordsKeepTheirOrder(t *testing.T) {
	t.Parallel()
	r := startRejection(t, "")
	p := r.producer
	inOrder := make(chan bool, 1)
	p.SendAsync(t.Context(), Record{Topic: "t"}, func(Metadata, error) { inOrder <- len(r.results[1]) == 1 })

	p.mu.Lock()
	p.sender.abort(kerr.TopicAuthorizationFailed)
	p.mu.Unlock()

	r.behind.respond(kerr.OutOfOrderSequenceNumber)
	if !<-inOrder {
		t.Error("the later record got its result first")
	}
}
