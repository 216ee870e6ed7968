//go:build integration

package demo

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"
)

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

// The defaults stand in for brokers that ignore dedup.scope and dedup.conflict.
func TestStoredCopyAndMissingDeadLetterAreReportedAsBrokenGuarantees(t *testing.T) {
	t.Parallel()
	sc := withKeys
	sc.configs = map[string]string{"dedup.by": "header"}
	events, err := record(t, sc)
	if !errors.Is(err, ErrGuaranteeBroken) {
		t.Fatalf("error = %v, want ErrGuaranteeBroken", err)
	}
	const want = "GUARANTEE BROKEN: The conflict should have one dead letter. The log should hold 1 charge."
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
