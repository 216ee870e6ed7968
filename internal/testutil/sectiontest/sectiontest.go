// Package sectiontest helps to test that no section of a partition's snapshot is lost.
package sectiontest

import (
	"bytes"
	"maps"
	"reflect"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/kafka/gaps"
	"github.com/oncemq/oncemq/internal/kafka/lostrange"
	"github.com/oncemq/oncemq/internal/kafka/share"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/replication/appendtimes"
	"github.com/oncemq/oncemq/internal/replication/keyrules"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/replication/sharestate"
	"github.com/oncemq/oncemq/internal/replication/txnstate"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
)

// Example returns a state that has every section.
func Example(t testing.TB) sections.State {
	t.Helper()
	s := sections.State{
		Compaction:  sections.Compaction{Floor: 1, Mark: 2, Target: 3, MarkTime: 4},
		Keys:        keyrules.NewState(),
		Lost:        lostrange.Of(2, 3),
		AppendTimes: appendtimes.Timeline{{Next: 8, Time: 9}},
	}
	s.Keys.Apply(keyrules.Change{Settings: keyrules.Settings{By: keyrules.ByKey, Window: time.Hour, KeysMax: 10}})
	s.Gaps.Add([]gaps.Range{{First: 1, Next: 2}})
	s.Shares.Apply(sharestate.Frame{Group: "workers", Position: share.Position{ID: share.StateID{8}}})
	begin := txnstate.Begin{Pair: txn.Pair{ID: 5, Epoch: 6}, Ref: txn.Ref{Number: 7}}
	if err := s.Transactions.Begin(begin, 0); err != nil {
		t.Fatal(err)
	}

	WantAll(t, s.Encode())
	return s
}

// WantAll fails the test unless the sections give every field of sections.State a value.
func WantAll(t testing.TB, encoded snapshot.Sections) {
	t.Helper()
	s, err := sections.Decode(encoded)
	if err != nil {
		t.Fatal(err)
	}

	fields := reflect.ValueOf(s)
	for i := range fields.NumField() {
		if fields.Field(i).IsZero() {
			t.Fatalf("no section sets sections.State.%s; see ARCHITECTURE.md", fields.Type().Field(i).Name)
		}
	}
}

// WantEqual fails the test unless the sections are the same.
func WantEqual(t testing.TB, got, want snapshot.Sections) {
	t.Helper()
	if !maps.EqualFunc(got, want, bytes.Equal) {
		t.Fatalf("sections by tag:\n%x\nwant:\n%x", got, want)
	}
}
