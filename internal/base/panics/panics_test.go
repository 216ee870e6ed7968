package panics

import (
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/base/invariant"
	"github.com/oncemq/oncemq/internal/base/loglimit"
	"github.com/oncemq/oncemq/internal/testutil/crashtest"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

func faulty() { panic("planted") }

func TestEveryPanicIsCountedAndFewAreLogged(t *testing.T) {
	var log logtest.Buffer
	var now time.Time
	g := NewGuard(log.Logger(), func() time.Time { return now })

	for _, pause := range []time.Duration{0, 0, 0, loglimit.Interval} {
		now = now.Add(pause)
		if g.Run(Kafka, faulty, "remote", "a") == nil || g.Run(HTTP, func() {}) != nil {
			t.Fatal("want an error after a panic, and only then")
		}
	}

	if g.Count(Kafka) != 4 || g.Count(HTTP) != 0 {
		t.Errorf("counted %d and %d panics, want 4 and 0", g.Count(Kafka), g.Count(HTTP))
	}
	if log.Lines("remote=a in=kafka panic=planted") != 2 || log.Lines("suppressed=2") != 1 {
		t.Errorf("want two lines, one of which reports two suppressed ones:\n%s", &log)
	}
}

func TestWorkersPanicEndsItsRequestAfterTheOtherWorkers(t *testing.T) {
	var log logtest.Buffer
	finished := false

	err := NewGuard(log.Logger(), time.Now).Run(HTTP, func() {
		var workers Group
		workers.Go(faulty)
		workers.Go(func() { finished = true })
		workers.Wait()
		t.Error("the request went on")
	})

	if err == nil || !finished || !strings.Contains(log.String(), "panics.faulty") {
		t.Errorf("error %v, other worker finished: %t; want the worker's stack in the log:\n%s", err, finished, &log)
	}
}

func TestPanicsThatEndTheProcess(t *testing.T) {
	for name, f := range map[string]func(){
		"failed invariant":  func() { invariant.Bug("planted") },
		"invariant of Raft": func() { panic("BUG: raft: planted") },
		"invariant behind a second panic": func() {
			defer faulty()
			invariant.Bug("first")
		},
		"invariant in a worker that nobody waits for": func() {
			new(Group).Go(func() { invariant.Bug("planted") })
			<-time.After(time.Minute)
		},
		"during a change": func() {
			defer invariant.NoPanic("changing state")
			faulty()
		},
		"without a guard": func() { _ = (*Guard)(nil).Run(Kafka, faulty) },
	} {
		t.Run(name, func(t *testing.T) {
			crashtest.Want(t, func() {
				defer func() { _ = recover() }() // as net/http does
				_ = NewGuard(slog.New(slog.DiscardHandler), time.Now).Run(HTTP, f)
			}, "planted", "panics_test.go")
		})
	}
}
