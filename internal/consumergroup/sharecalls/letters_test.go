package sharecalls

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/cluster/deadletter"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/kafka/record"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/replication/partition"
)

// A read that succeeds without a record makes a dead letter without one, which is final.
func TestReadProvesOnlyWhatIsCertain(t *testing.T) {
	for name, c := range map[string]struct {
		change  func(*fakeReplica)
		visited []byte
		next    batch.Offset
		err     error
	}{
		"stored":        {change: func(*fakeReplica) {}, visited: []byte{0, 1, 2}, next: 3},
		"deleted":       {change: func(r *fakeReplica) { r.status.LogStart = 2 }, next: 2},
		"compacted":     {change: func(r *fakeReplica) { r.batches = r.batches[1:] }, visited: []byte{3}, next: 4},
		"all compacted": {change: func(r *fakeReplica) { r.batches = nil }, next: 4},
		"withheld":      {change: func(r *fakeReplica) { r.status.Withholding = true }, err: errWithheld},
		"withheld from now on": {err: errWithheld, change: func(r *fakeReplica) {
			r.onRead = func() { r.status.Withholding, r.status.Compaction.Mark = true, 4 }
		}},
		"failing disk":  {change: func(r *fakeReplica) { r.readErr = errInjected }, err: errInjected},
		"out of range":  {change: func(r *fakeReplica) { r.readErr = partition.ErrOutOfRange }, err: partition.ErrOutOfRange},
		"corrupt":       {change: func(r *fakeReplica) { r.batches[0][batch.HeaderSize] ^= 1 }, err: partition.ErrCorrupt},
		"not decodable": {change: func(r *fakeReplica) { batch.SetCodec(r.batches[0], 1) }, visited: []byte("?"), next: 3},
	} {
		inWorld(t, func(t *testing.T, w *world) {
			r := &w.replicas[0]
			w.set(func() {
				r.add(0, 0, 0)
				r.add(0)
				c.change(r)
			})

			var visited []byte
			next, err := w.services[1].read(t.Context(), r, 1, func(stored deadletter.Stored) {
				if stored.Each(func(r *record.Record) { visited = append(visited, r.Value...) }) != nil {
					visited = []byte("?")
				}
			})
			if !slices.Equal(visited, c.visited) || next != c.next || !errors.Is(err, c.err) {
				t.Errorf("%s: read = %v, %d, %v, want %v, %d, %v", name, visited, next, err, c.visited, c.next, c.err)
			}
		})
	}
}

func (w *world) writeDeadLetter() result[batch.Offset] {
	letters := share.DeadLetters{Group: "billing", Topic: "dlq.billing", Records: []share.Failed{{Range: share.Range{First: 4, Next: 5}}}}
	return await(func(done func(batch.Offset, error)) { w.host(0).WriteDeadLetters(letters, done) })
}

func TestDeadLettersFollowTheNewestSettings(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		var copied []bool
		w.writeLetters = func(_ context.Context, f deadletter.Failures) (deadletter.Written, error) {
			copied = append(copied, f.Copy)
			return deadletter.Written{Next: 5}, nil
		}

		for _, step := range []struct {
			name, value string
			written     batch.Offset
		}{
			{"errors.deadletterqueue.topic.name", "dlq.billing", 5},
			{"errors.deadletterqueue.copy.record.enable", "true", 5},
			{"errors.deadletterqueue.topic.name", "dlq.other", 0},
		} {
			w.set(func() { w.configure(step.name, step.value) })
			if got := w.writeDeadLetter(); got.err != nil || got.value != step.written {
				t.Errorf("after %s=%s: write = %+v, want %d", step.name, step.value, got, step.written)
			}
		}
		if !slices.Equal(copied, []bool{false, true}) {
			t.Errorf("the writes copied records: %v, want false and true", copied)
		}
	})
}

func TestFailedAndIncompleteDeadLettersAreLogged(t *testing.T) {
	inWorld(t, func(t *testing.T, w *world) {
		w.set(func() { w.configure("errors.deadletterqueue.topic.name", "dlq.billing") })

		w.writeLetters = func(ctx context.Context, _ deadletter.Failures) (deadletter.Written, error) {
			<-ctx.Done()
			return deadletter.Written{}, context.Cause(ctx)
		}
		if got := w.writeDeadLetter(); got.err == nil || got.value != 0 || got.took != lettersTimeout {
			t.Errorf("write = %+v, want a timeout", got)
		}

		w.set(func() {
			w.writeLetters = func(context.Context, deadletter.Failures) (deadletter.Written, error) {
				return deadletter.Written{Next: 5, Omitted: []deadletter.Omitted{{Offset: 4, Reason: deadletter.TooLarge}}}, nil
			}
		})
		w.writeDeadLetter()

		for _, want := range []string{"dead_letter_topic=dlq.billing first_offset=4 error=", "records=1 first_offset=4 reason=too-large"} {
			if !strings.Contains(w.log.String(), want) {
				t.Errorf("log:\n%swant %s", &w.log, want)
			}
		}
	})
}
