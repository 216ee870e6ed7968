package server

import (
	"slices"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/wire"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/server/request"
)

func TestDisclosuresAreLimitedForEachPrincipalAndTopic(t *testing.T) {
	var d disclosures
	start := time.Unix(1e9, 0)
	a, b, aElsewhere := topicWriter{principal: "User:a"}, topicWriter{principal: "User:b"}, topicWriter{"User:a", metadata.ID{1}}
	for i, step := range []struct {
		at              time.Duration
		writer          topicWriter
		want, available int
	}{
		{0, a, 0, 10},
		{0, a, 3, 10},
		{0, a, 20_000, 7},
		{time.Second, a, 1, 0},
		{time.Second, b, 1, 10},
		{time.Second, aElsewhere, 1, 10},
		{59 * time.Second, a, 1, 0},
		{2 * time.Minute, a, 1, 2},
		{time.Hour, a, 0, 10},
	} {
		if got := d.take(step.writer, step.want, start.Add(step.at)); got != step.available {
			t.Errorf("step %d: %d available, want %d", i, got, step.available)
		}
	}
	if len(d.restored) > 0 {
		t.Errorf("idle principals are kept: %v", d.restored)
	}
}

// A batch with many guesses must reveal no more of them than as many batches with one.
func TestRejectionNamesOnlyTheConflictsThatTheLimitAllows(t *testing.T) {
	p := prober{server: &Server{Env: &request.Env{Now: func() time.Time { return time.Unix(1e9, 0) }}}}
	var guesses []int32
	for i := range int32(100) {
		guesses = append(guesses, i)
	}
	outcomes := wire.NewOutcomes(guesses, slices.Delete(slices.Clone(guesses), 50, 51))

	if !p.AllowProbe(true) {
		t.Fatal("the first guess is not allowed")
	}
	rejection := wire.ProduceResult{Code: int16(errcode.InvalidRecord), Outcomes: outcomes}
	p.withhold(&rejection, &partition.Submission{})
	if got := rejection.Outcomes; got.Conflicts() != disclosureBurst || got.Of(50) != wire.OutcomeDropped {
		t.Errorf("the rejection names %d conflicts, and the right guess has the outcome %d", got.Conflicts(), got.Of(50))
	}

	success := wire.ProduceResult{Outcomes: outcomes}
	p.withhold(&success, &partition.Submission{KnownConflicts: rejection.Outcomes})
	if got := success.Outcomes; got.Conflicts() != 0 || got.Of(50) != wire.OutcomeDropped {
		t.Errorf("the retry names %d conflicts, and the right guess has the outcome %d", got.Conflicts(), got.Of(50))
	}
	if p.AllowProbe(true) || p.AllowProbe(false) {
		t.Error("a comparison is allowed beyond the limit")
	}
}
