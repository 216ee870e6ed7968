//go:build integration

package demo

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"go.uber.org/goleak"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// record plays scripts and returns their events.
func record(t *testing.T, scripts ...script) (events []Event, err error) {
	err = playAll(t.Context(), scripts, func(e Event) { events = append(events, e) })
	return events, err
}

func ofType(events []Event, want Type) []Event {
	return slices.DeleteFunc(slices.Clone(events), func(e Event) bool { return e.Type != want })
}

// attempts returns a line for each attempt, except those that a starved machine adds: they meet an
// election or time out before the append, and store nothing.
func attempts(events []Event) (lines []string) {
	responses := make(map[int]*Response)
	for _, e := range ofType(events, TypeResponse) {
		responses[e.Request.Number] = e.Response
	}
	for _, e := range ofType(events, TypeAttempt) {
		r, a, response := e.Request, e.Attempt, responses[e.Request.Number]
		if a.Action == ActionRejected && response.Error != "OUT_OF_ORDER_SEQUENCE_NUMBER" && response.Error != "INVALID_RECORD" {
			continue
		}
		lines = append(lines, fmt.Sprintf("%s epoch %d seq %d, expects %d: %s at %d, %s %d, log end %d",
			r.Producer, r.Epoch, r.Sequence, a.ExpectedSequence, a.Action, a.Offset,
			response.Outcome, response.Offset, a.LogEnd))
	}
	return lines
}

var wantScenes = map[Scene]struct {
	offsets  []batch.Offset
	attempts []string
	check    func(*testing.T, []Event)
}{
	SceneWithoutIdempotence: {[]batch.Offset{0, 3, 6}, []string{
		"A epoch -1 seq -1, expects -1: appended at 0, timed_out -1, log end 3",
		"A epoch -1 seq -1, expects -1: appended at 3, timed_out -1, log end 6",
		"A epoch -1 seq -1, expects -1: appended at 6, acknowledged 6, log end 9",
	}, checkSlowFollowerIsBehind},
	SceneWithIdempotence: {[]batch.Offset{0}, []string{
		"A epoch 0 seq 0, expects 0: appended at 0, timed_out -1, log end 3",
		"A epoch 0 seq 0, expects 3: deduplicated at 0, timed_out -1, log end 3",
		"A epoch 0 seq 0, expects 3: deduplicated at 0, acknowledged 0, log end 3",
		"A epoch 0 seq 3, expects 3: appended at 3, acknowledged 3, log end 5",
	}, checkSlowFollowerIsBehind},
	SceneWithoutKeys: {[]batch.Offset{0, 1, 2, 3}, []string{
		"A epoch 0 seq 0, expects 0: appended at 0, timed_out -1, log end 1",
		"B epoch 0 seq 0, expects 0: appended at 1, acknowledged 1, log end 2",
		"B epoch 0 seq 1, expects 1: appended at 2, acknowledged 2, log end 3",
		"C epoch 0 seq 0, expects 0: appended at 3, acknowledged 3, log end 4",
	}, checkProducerIDs(3)},
	SceneWithKeys: {[]batch.Offset{0}, []string{
		"A epoch 0 seq 0, expects 0: appended at 0, timed_out -1, log end 1",
		"B epoch 0 seq 0, expects 0: dropped at 0, acknowledged 0, log end 1",
		"B epoch 0 seq 1, expects 1: dropped at 0, acknowledged 0, log end 1",
		"C epoch 0 seq 0, expects 0: dropped at 0, acknowledged 0, log end 1",
		"D epoch 0 seq 0, expects 0: dropped at -1, acknowledged -2147483648, log end 0",
		"B epoch 0 seq 2, expects 2: rejected at -1, rejected -1, log end 1",
	}, checkKeysAreTaught},
	SceneKillLeader: {[]batch.Offset{0}, []string{
		"A epoch 0 seq 0, expects 0: appended at 0, timed_out -1, log end 3",
		"A epoch 0 seq 0, expects 3: deduplicated at 0, timed_out -1, log end 3",
		"A epoch 0 seq 0, expects 3: deduplicated at 0, acknowledged 0, log end 3",
	}, checkRetryGoesToNewLeader},
	SceneOverflowWindow: {[]batch.Offset{0, 6}, []string{
		"A epoch 0 seq 0, expects 0: appended at 0, disconnected -1, log end 1",
		"A epoch 0 seq 1, expects 1: appended at 1, disconnected -1, log end 2",
		"A epoch 0 seq 2, expects 2: appended at 2, disconnected -1, log end 3",
		"A epoch 0 seq 3, expects 3: appended at 3, disconnected -1, log end 4",
		"A epoch 0 seq 4, expects 4: appended at 4, disconnected -1, log end 5",
		"A epoch 0 seq 5, expects 5: appended at 5, disconnected -1, log end 6",
		"A epoch 0 seq 0, expects 6: rejected at -1, rejected -1, log end 6",
		"A epoch 1 seq 0, expects 6: appended at 6, acknowledged 6, log end 7",
	}, checkRetryIsOutOfWindow},
	SceneTwoSends: {[]batch.Offset{0, 1}, []string{
		"A epoch 0 seq 0, expects 0: appended at 0, acknowledged 0, log end 1",
		"A epoch 0 seq 1, expects 1: appended at 1, acknowledged 1, log end 2",
	}, checkProducerIDs(1)},
	SceneRestartedProducer: {[]batch.Offset{0, 1}, []string{
		"A epoch 0 seq 0, expects 0: appended at 0, timed_out -1, log end 1",
		"B epoch 0 seq 0, expects 0: appended at 1, acknowledged 1, log end 2",
	}, checkProducerIDs(2)},
	SceneTwoProducers: {[]batch.Offset{0, 1}, []string{
		"A epoch 0 seq 0, expects 0: appended at 0, acknowledged 0, log end 1",
		"B epoch 0 seq 0, expects 0: appended at 1, acknowledged 1, log end 2",
	}, checkProducerIDs(2)},
}

func TestScenes(t *testing.T) {
	t.Parallel()
	scripts := Options{KillLeader: true, OverflowWindow: true, Duplicates: true}.scripts()
	if len(scripts) != len(wantScenes) {
		t.Fatalf("got %d scenes, want %d", len(scripts), len(wantScenes))
	}
	for _, sc := range scripts {
		t.Run(string(sc.name), func(t *testing.T) {
			t.Parallel()
			events, err := record(t, sc)
			if err != nil {
				t.Fatal(err)
			}
			want := wantScenes[sc.name]
			if got := attempts(events); !slices.Equal(got, want.attempts) {
				t.Errorf("attempts:\n%s\nwant:\n%s", strings.Join(got, "\n"), strings.Join(want.attempts, "\n"))
			}
			r := ofType(events, TypeResult)[0].Result
			if !slices.Equal(r.Offsets, want.offsets) || r.Copies != len(want.offsets) || !r.GuaranteesHeld {
				t.Errorf("result = %+v, want copies at %v", r, want.offsets)
			}
			want.check(t, events)
		})
	}
}

func checkSlowFollowerIsBehind(t *testing.T, events []Event) {
	clusters := ofType(events, TypeCluster)
	behind := slices.ContainsFunc(clusters, func(e Event) bool {
		return slices.ContainsFunc(e.Cluster.Nodes, func(n Node) bool {
			return n.State == StateSlow && n.LogEnd < e.Cluster.HighWatermark
		})
	})
	if !behind {
		t.Error("no event shows a slow follower below the high watermark")
	}
	last := clusters[len(clusters)-1].Cluster
	for _, n := range last.Nodes {
		if n.State != StateUp || int(n.LogEnd) != len(last.Log) {
			t.Errorf("at the end: %+v, want it up with %d records", n, len(last.Log))
		}
	}
}

func checkKeysAreTaught(t *testing.T, events []Event) {
	for _, want := range []string{
		"topic create payments --idempotency-keys", "accepts no new key", "to partition 1", "finds key in partition 0",
		"finds a conflict", "rejects with INVALID_RECORD", "conflict: 45.00 for invoice-1", "finds partition 0, offset 0",
	} {
		if !slices.ContainsFunc(events, func(e Event) bool { return strings.Contains(e.Text, want) }) {
			t.Errorf("no event says %q", want)
		}
	}
	for _, e := range ofType(events, TypeAttempt) {
		if e.Request.IdempotencyKey != "invoice-1" || !strings.Contains(e.Attempt.Row.BatchCarries, "key invoice-1") {
			t.Errorf("request = %+v with row %+v, want key invoice-1", e.Request, e.Attempt.Row)
		}
	}
}

func checkRetryGoesToNewLeader(t *testing.T, events []Event) {
	down := 0
	for _, e := range events {
		if e.Type == TypeCluster {
			down = slices.IndexFunc(e.Cluster.Nodes, func(n Node) bool { return n.State == StateDown }) + 1
		}
		if e.Type == TypeAttempt && e.Attempt.Action == ActionDeduplicated && down != 0 && e.Request.Node != down {
			return
		}
	}
	t.Error("no retry was deduplicated while a node was down")
}

func checkRetryIsOutOfWindow(t *testing.T, events []Event) {
	rows := ofType(events, TypeAttempt)
	a := rows[len(rows)-2].Attempt
	const want = "no longer remembers seq 0, rejects with OUT_OF_ORDER_SEQUENCE_NUMBER"
	if !slices.Equal(a.Window, []batch.Sequence{1, 2, 3, 4, 5}) || a.Row.LeaderDoes != want {
		t.Errorf("retry = %+v, want window 1 to 5 and %q", a, want)
	}
}

// checkProducerIDs checks that the requests and the log have the same n producer IDs.
func checkProducerIDs(n int) func(*testing.T, []Event) {
	return func(t *testing.T, events []Event) {
		var sent, stored []batch.ProducerID
		for _, e := range ofType(events, TypeRequest) {
			sent = append(sent, e.Request.ProducerID)
		}
		clusters := ofType(events, TypeCluster)
		for _, r := range clusters[len(clusters)-1].Cluster.Log {
			stored = append(stored, r.ProducerID)
		}
		if sent, stored = slices.Compact(sent), slices.Compact(stored); len(sent) != n || !slices.Equal(sent, stored) {
			t.Errorf("producer IDs: sent %v, stored %v, want the same %d", sent, stored, n)
		}
	}
}

func TestCopiesFollowTheNumberOfTimeouts(t *testing.T) {
	t.Parallel()
	without := withoutIdempotence(timeouts)
	without.steps = withoutIdempotence(4).steps // unplanned retries break no guarantee
	events, err := record(t, without, withIdempotence(1))
	if err != nil {
		t.Fatal(err)
	}
	last := events[len(events)-1]
	if *last.Summary != (Summary{5, 1, 0, 0, true}) || !strings.Contains(last.Text, "5 charges of 40.00") {
		t.Errorf("summary = %+v %q, want 5 copies against 1", last.Summary, last.Text)
	}
}

// A producer without idempotence stands in for brokers that fail to deduplicate.
func TestStoredRetryIsReportedAsBrokenGuarantee(t *testing.T) {
	t.Parallel()
	sc := withIdempotence(1)
	sc.steps = withoutIdempotence(1).steps
	events, err := record(t, sc)
	if !errors.Is(err, ErrGuaranteeBroken) {
		t.Fatalf("error = %v, want ErrGuaranteeBroken", err)
	}
	result, summary := events[len(events)-2], events[len(events)-1]
	const want = "2 charges of 40.00 for invoice-1 (offsets 0, 3). GUARANTEE BROKEN: The log should hold 1 charge."
	if result.Text != want || result.Result.GuaranteesHeld {
		t.Errorf("result = %+v %q, want %q", result.Result, result.Text, want)
	}
	if summary.CopiesWithIdempotence != 2 || summary.GuaranteesHeld || !strings.Contains(summary.Text, "broke a guarantee") {
		t.Errorf("summary = %+v %q, want 2 copies and a broken guarantee", summary.Summary, summary.Text)
	}
}

// The overrides stand in for brokers that ignore dedup.scope and dedup.conflict.
func TestStoredCopyAndMissingConflictAreReportedAsBrokenGuarantees(t *testing.T) {
	t.Parallel()
	sc := withKeys
	sc.configs = map[string]string{"dedup.by": "header", "dedup.scope": "partition", "dedup.conflict": "drop"}
	events, err := record(t, sc)
	if !errors.Is(err, ErrGuaranteeBroken) {
		t.Fatalf("error = %v, want ErrGuaranteeBroken", err)
	}
	const want = "GUARANTEE BROKEN: The conflict should be rejected. The log should hold 1 charge."
	if text := ofType(events, TypeResult)[0].Text; !strings.HasSuffix(text, want) {
		t.Errorf("result = %q, want it to end with %q", text, want)
	}
}

func TestAcknowledgmentWithWrongOffsetIsReportedAsBrokenGuarantee(t *testing.T) {
	t.Parallel()
	sc := twoSends
	sc.steps = func(s *scene) error {
		err := twoSends.steps(s)
		s.emitResponse(&Request{Number: 3, Payments: payments[1:2]}, Response{Outcome: OutcomeAcknowledged, Offset: 1})
		return err
	}
	events, err := record(t, sc)
	if !errors.Is(err, ErrGuaranteeBroken) {
		t.Fatalf("error = %v, want ErrGuaranteeBroken", err)
	}
	if text := ofType(events, TypeResult)[0].Text; !strings.Contains(text, "Attempt 3 was acknowledged with offset 1, but") {
		t.Errorf("result = %q, want it to name the attempt", text)
	}
}

func TestCancelLeavesNoDirectory(t *testing.T) {
	dir := t.TempDir()
	t.Setenv("TMPDIR", dir)
	for _, at := range []Type{TypeScene, TypeNote, TypeRequest, TypeAttempt} {
		ctx, cancel := context.WithCancel(t.Context())
		err := Run(ctx, Options{}, func(e Event) {
			if e.Type == at {
				cancel()
			}
			if e.Type == TypeResult || e.Type == TypeSummary {
				t.Errorf("canceled at the first %s event: got a %s event", at, e.Type)
			}
		})
		cancel()
		left, readErr := os.ReadDir(dir)
		if !errors.Is(err, context.Canceled) || readErr != nil || len(left) > 0 {
			t.Errorf("canceled at the first %s event: error = %v, left %v (%v)", at, err, left, readErr)
		}
	}
}
