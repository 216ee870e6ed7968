package pipeline

import (
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/batch"
	"github.com/oncemq/oncemq/internal/dedupe"
)

// A succession is bounded in time and in what it notes.
func TestSuccessionIsBounded(t *testing.T) {
	head, now := dedupe.NewHead(dedupe.New(dedupe.RulesVersion, 0)), time.Now()
	var u Succession
	doubts := func(id batch.ProducerID) bool {
		s := batch.Stamp{ID: id, First: 5, Last: 5}
		return u.Doubts(head, head.Decide(s), s, now)
	}
	if doubts(0) {
		t.Fatal("a leader that follows nobody has doubts")
	}
	u = Succeed(now, 1)
	now = now.Add(successionLasts - 1)
	for id := range batch.ProducerID(doubtedMax) {
		if !doubts(id) {
			t.Fatalf("producer %d is not doubted", id)
		}
	}
	if u.Retried(doubtedMax+1, 0); doubts(doubtedMax) || len(u.doubted) != doubtedMax {
		t.Fatalf("%d notes", len(u.doubted))
	}
	u.Retried(0, 0) // it has not begun with that
	if second, third := doubts(0), doubts(0); !second || third {
		t.Fatalf("doubted a second time: %v, a third time: %v", second, third)
	}
	if now = now.Add(1); doubts(1) {
		t.Fatal("it lasts for ever")
	}
}
