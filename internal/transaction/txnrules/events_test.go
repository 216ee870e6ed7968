package txnrules

import (
	"testing"

	"github.com/oncemq/oncemq/internal/kafka/txn"
)

// scenario is a test of a new fixture in which a producer with pair p is initialized.
type scenario struct {
	name string
	run  func(f *fixture, p txn.Pair)
}

func runScenarios(t *testing.T, scenarios []scenario) {
	for _, s := range scenarios {
		t.Run(s.name, func(t *testing.T) {
			f := newFixture(t)
			s.run(f, f.start())
		})
	}
}

func TestInit(t *testing.T) {
	runScenarios(t, []scenario{
		{"an unknown ID gets a producer ID with epoch 0", func(f *fixture, p txn.Pair) {
			f.wantState(txn.StateEmpty)
			f.id = "other"
			next := txn.Pair{ID: p.ID + 1}
			f.init(p).returns(next).confirms(withoutReadIndex)
			f.init(p).returns(next) // the retry
		}},
		{"without a pair it aborts, raises the epoch and waits for the markers", func(f *fixture, p txn.Pair) {
			ref := f.add(p, pa, pb).ok().Ref
			c := f.init(txn.NoPair).waits()
			f.wantState(txn.StatePrepareAbort)
			f.add(p, pa).fails(txn.ErrFenced)
			f.wantMarkers(ref, abort, pa, pb)
			c.returns(raised(p))
			f.wantState(txn.StateEmpty)
			f.init(p).fails(txn.ErrFenced)
			f.end(p, abort, newClient).fails(txn.ErrFenced)
		}},
		{"with the previous pair it is a retry", func(f *fixture, p txn.Pair) {
			ref := f.add(p, pa).ok().Ref
			first, records := f.init(p).waits(), len(f.log)
			retry := f.init(p).waits()
			if len(f.log) != records {
				f.t.Errorf("the retry wrote %d records", len(f.log)-records)
			}
			f.wantMarkers(ref, abort, pa)
			first.returns(raised(p)).confirms(withoutReadIndex)
			retry.returns(raised(p)).confirms(withReadIndex)
			f.reload()
			f.deliver(nil)
			f.init(p).returns(raised(p))
		}},
		{"the previous pair ends with a new transaction", func(f *fixture, p txn.Pair) {
			f.add(f.init(p).ok().Pair, pa).ok()
			f.init(p).fails(txn.ErrFenced)
		}},
		{"the previous pair ends with a new producer", func(f *fixture, p txn.Pair) {
			f.init(p).ok()
			f.start()
			f.init(p).fails(txn.ErrFenced)
		}},
		{"waiting producers do not share a pair", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			first, second := f.init(txn.NoPair), f.init(txn.NoPair)
			f.deliver(nil)
			first.returns(raised(p))
			second.returns(raised(raised(p)))
		}},
		{"the abort waits for the last transaction's markers", func(f *fixture, p txn.Pair) {
			first := f.add(p, pa).ok().Ref
			f.end(p, commit, oldClient).ok()
			second := f.overlap(pb)
			c := f.init(txn.NoPair).waits()
			f.wantState(txn.StatePrepareCommit)
			f.wantMarkers(first, commit, pa)
			c.waits()
			f.wantMarkers(second, abort, pb)
			c.returns(raised(p))
		}},
		{"another principal gets its own producer ID", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			f.principal = "User:bob"
			c := f.init(txn.NoPair)
			if got := f.deliver(nil)[0].Marker; got.ProducerID != p.ID || got.CoordinatorEpoch != 3 {
				f.t.Errorf("marker = %+v, want producer ID %d and coordinator epoch 3", got, p.ID)
			}
			c.returns(txn.Pair{ID: p.ID + 1, Epoch: 1})
			f.reload()
			f.deliver(nil)
			f.init(txn.NoPair).returns(raised(c.Pair))
		}},
	})
}

func TestAddAndJoin(t *testing.T) {
	runScenarios(t, []scenario{
		{"participants share one transaction", func(f *fixture, p txn.Pair) {
			ref := f.add(p, pc, pa, pc).confirms(withoutReadIndex).Ref
			added, repeated := f.join(p, pb, newClient).confirms(withoutReadIndex), f.join(p, pb, newClient).confirms(withReadIndex)
			verified := f.join(p, pa, oldClient).confirms(withReadIndex)
			if ref.Number == 0 || ref.Coordinator != 7 || added.Ref != ref || repeated.Ref != ref || verified.Ref != ref {
				f.t.Fatalf("refs = %v, %v, %v, %v, want one of partition 7", ref, added.Ref, repeated.Ref, verified.Ref)
			}
			f.reload()
			f.end(p, commit, oldClient).ok()
			f.wantMarkers(ref, commit, pa, pb, pc)
		}},
		{"one record completes the last transaction and begins the next", func(f *fixture, p txn.Pair) {
			first := f.join(p, pa, newClient).ok().Ref
			p = f.end(p, commit, newClient).ok().Pair
			records := len(f.log)
			c := f.join(p, pb, newClient).waits()
			f.wantState(txn.StatePrepareCommit)
			f.wantMarkers(first, commit, pa)
			if c.confirms(withoutReadIndex); c.Ref == first || len(f.log) != records+1 {
				f.t.Fatalf("ref = %v after %d records, want a new one after 1", c.Ref, len(f.log)-records)
			}
		}},
		{"an old client's join only verifies", func(f *fixture, p txn.Pair) {
			f.join(p, pa, oldClient).fails(txn.ErrInvalidState)
			f.add(p, pa).ok()
			f.join(p, pb, oldClient).fails(txn.ErrInvalidState)
			f.end(p, commit, oldClient).ok()
			f.add(p, pb).waits()
			member, stranger := f.join(p, pb, oldClient).waits(), f.join(p, pa, oldClient).waits()
			f.deliver(nil)
			member.ok()
			stranger.fails(txn.ErrInvalidState)
		}},
		{"a wait ends after 2 s", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			f.end(p, commit, oldClient).ok()
			f.overlap(pb)
			calls := []*call{f.add(p, pb), f.join(p, pb, oldClient), f.end(p, abort, oldClient), f.init(p)}
			f.pass(WaitMax - 1)
			late := f.add(p, pb)
			for _, c := range calls {
				c.waits()
			}
			f.pass(1)
			for _, c := range calls {
				c.fails(txn.ErrMarkersPending)
			}
			f.deliver(nil)
			late.ok()
		}},
		{"any other pair is rejected", func(f *fixture, p txn.Pair) {
			ahead, foreign := raised(p), txn.Pair{ID: p.ID + 9}
			for _, pair := range []txn.Pair{ahead, foreign, txn.NoPair} {
				want := txn.ErrProducerID
				if pair == ahead {
					want = txn.ErrFenced
				}
				f.add(pair, pa).fails(want)
				f.join(pair, pa, oldClient).fails(want)
				f.end(pair, abort, newClient).fails(want)
			}
			f.init(ahead).fails(txn.ErrFenced)
			f.init(foreign).fails(txn.ErrFenced)
			f.id = "unknown"
			f.join(p, pa, newClient).fails(txn.ErrProducerID)
			f.end(p, commit, oldClient).fails(txn.ErrProducerID)
		}},
	})
}

func TestEnd(t *testing.T) {
	runScenarios(t, []scenario{
		{"an old client keeps its epoch", func(f *fixture, p txn.Pair) {
			f.end(p, commit, oldClient).fails(txn.ErrInvalidState)
			f.end(p, abort, oldClient).fails(txn.ErrInvalidState)
			for _, outcome := range []bool{commit, abort} {
				ref := f.add(p, pa).ok().Ref
				f.end(p, outcome, oldClient).returns(p).confirms(withoutReadIndex)
				f.end(p, outcome, oldClient).confirms(withReadIndex)
				f.end(p, !outcome, oldClient).fails(txn.ErrInvalidState)
				f.wantMarkers(ref, outcome, pa)
				f.end(p, outcome, oldClient).ok()
			}
		}},
		{"a new client's retry may have any version", func(f *fixture, p txn.Pair) {
			ref := f.join(p, pa, newClient).ok().Ref
			f.end(p, commit, newClient).returns(raised(p))
			f.reload()
			f.end(p, commit, newClient).returns(raised(p)).confirms(withReadIndex)
			f.end(p, commit, oldClient).ok()
			f.end(p, abort, newClient).fails(txn.ErrInvalidState)
			f.end(raised(p), commit, newClient).fails(txn.ErrInvalidState)
			f.join(p, pa, newClient).fails(txn.ErrFenced)
			f.wantMarkers(ref, commit, pa)
			f.join(raised(p), pa, newClient).ok()
			f.end(p, commit, newClient).fails(txn.ErrFenced)
			f.wantState(txn.StateOngoing)
		}},
		{"a new client's abort needs no transaction", func(f *fixture, p txn.Pair) {
			ref := f.join(p, pa, newClient).ok().Ref
			p = f.end(p, commit, newClient).ok().Pair
			c := f.end(p, abort, newClient).waits()
			f.wantMarkers(ref, commit, pa)
			c.returns(raised(p))
			f.reload()
			f.wantState(txn.StateCompleteAbort)
			f.end(p, abort, newClient).returns(raised(p))
			f.join(p, pa, newClient).fails(txn.ErrFenced)
		}},
		{"a decision waits for the last transaction's markers", func(f *fixture, p txn.Pair) {
			first := f.add(p, pa).ok().Ref
			f.end(p, commit, oldClient).ok()
			second := f.overlap(pb)
			c := f.end(p, abort, oldClient).waits()
			f.wantMarkers(first, commit, pa)
			c.ok()
			f.wantMarkers(second, abort, pb)
		}},
	})
}

func (f *fixture) wantTimeoutIn(d Time) {
	f.t.Helper()
	f.pass(d - 1)
	f.wantState(txn.StateOngoing)
	f.pass(1)
	f.wantState(txn.StatePrepareAbort)
}

func TestTimeout(t *testing.T) {
	runScenarios(t, []scenario{
		{"it aborts and fences", func(f *fixture, p txn.Pair) {
			ref := f.add(p, pa).ok().Ref
			f.pass(timeout - 1)
			f.add(p, pb).ok()
			f.pass(1)
			f.wantMarkers(ref, abort, pa, pb)
			if len(f.decisions) != 1 || f.decisions[0].Verdict != TimedOut {
				f.t.Errorf("decisions = %+v, want one timeout", f.decisions)
			}
			f.reload()
			f.deliver(nil)
			f.add(p, pa).fails(txn.ErrFenced)
			f.end(p, commit, oldClient).fails(txn.ErrFenced)
			f.end(p, commit, newClient).fails(txn.ErrFenced)
			f.end(p, abort, oldClient).ok()
			f.end(p, abort, newClient).returns(raised(p))
			f.init(p).returns(raised(p))
		}},
		{"it continues with each coordinator and ignores the wall clock", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			for _, f.skew = range []Timestamp{1 << 30, -1 << 30, 0, 1 << 30} {
				f.pass(timeout / 5)
				f.reload()
			}
			f.wantTimeoutIn(timeout / 5)
		}},
		{"downtime counts, also for later coordinators", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			f.now += timeout / 2
			f.reload()
			f.m.CountDowntime(f.now, f.wall())

			f.pass(ageIntervalMin)
			f.reload()
			f.m.CountDowntime(f.now, f.wall()-1<<30)
			f.wantTimeoutIn(timeout/2 - ageIntervalMin)
		}},
		{"downtime does not count for a transaction that began after it", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			f.m.CountDowntime(f.now, f.wall()+1<<30)
			f.wantTimeoutIn(timeout)
		}},
		{"a full disk gets only the decision", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			f.settings.DiskFull = true
			records := len(f.log)

			f.wantTimeoutIn(timeout)
			if got := len(f.log) - records; got != 1 {
				f.t.Errorf("%d records, want 1", got)
			}
		}},
		{"it waits for the last transaction's markers", func(f *fixture, p txn.Pair) {
			first := f.add(p, pa).ok().Ref
			f.end(p, commit, oldClient).ok()
			f.overlap(pb)
			f.pass(3 * timeout)
			if got := f.m.Outcome(first.Number); got != txn.Committed {
				f.t.Fatalf("Outcome() = %d, want Committed", got)
			}
			f.wantMarkers(first, commit, pa)
			f.pass(0)
			f.wantState(txn.StatePrepareAbort)
		}},
	})
}

func TestEpochOverflow(t *testing.T) {
	p, renewed := txn.Pair{ID: 5, Epoch: epochMax}, txn.Pair{ID: 101}
	timeOut := func(f *fixture) {
		f.pass(timeout)
		f.deliver(nil)
		f.add(raised(p), pa).fails(txn.ErrFenced)
		f.init(raised(p)).fails(txn.ErrFenced)
		f.end(p, commit, newClient).fails(txn.ErrFenced)
		f.end(p, abort, oldClient).returns(p)
	}
	for name, request := range map[string]func(f *fixture) *call{
		"Init":                  func(f *fixture) *call { return f.init(p) },
		"commit":                func(f *fixture) *call { return f.end(p, commit, newClient) },
		"Init after a timeout":  func(f *fixture) *call { return f.init(p) },
		"abort after a timeout": func(f *fixture) *call { return f.end(p, abort, newClient) },
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, idleRecord(testID, txn.Pair{ID: p.ID, Epoch: epochMax - 1}))
			f.init(txn.NoPair).returns(p)
			f.add(p, pa).ok()
			if name != "Init" && name != "commit" {
				timeOut(f)
			}
			for range 2 { // the second is a retry to the next coordinator
				c := request(f)
				for _, d := range f.deliver(nil) {
					if d.Marker.ProducerID != p.ID {
						t.Errorf("marker = %+v, want producer ID %d", d.Marker, p.ID)
					}
				}
				c.returns(renewed)
				f.reload()
			}
			f.deliver(nil)
			f.add(p, pa).fails(txn.ErrProducerID)
			f.add(renewed, pa).ok()
		})
	}
}

func TestDelayedRequests(t *testing.T) {
	// second commits a transaction and begins the next one, on a new connection.
	second := func(f *fixture, p txn.Pair) (abandoned txn.Connection) {
		f.add(p, pa).ok()
		abandoned, f.conn = f.conn, f.accept()
		f.end(p, commit, oldClient).ok()
		f.deliver(nil)
		f.add(p, pb).ok()
		return abandoned
	}
	runScenarios(t, []scenario{
		{"an older connection cannot extend or end the next transaction", func(f *fixture, p txn.Pair) {
			abandoned := second(f, p)
			live := f.conn

			f.conn = abandoned
			f.add(p, pc).fails(txn.ErrAbandonedConnection)
			f.end(p, commit, oldClient).fails(txn.ErrAbandonedConnection)
			f.end(p, abort, oldClient).fails(txn.ErrAbandonedConnection)
			f.init(p).fails(txn.ErrAbandonedConnection)
			f.init(txn.NoPair).fails(txn.ErrAbandonedConnection)

			f.conn = live
			f.end(p, commit, oldClient).ok()
		}},
		{"an older connection cannot begin a transaction, also after loading", func(f *fixture, p txn.Pair) {
			abandoned := second(f, p)
			f.end(p, abort, oldClient).ok()
			f.deliver(nil)

			f.conn = abandoned
			f.add(p, pa).fails(txn.ErrAbandonedConnection)
			f.reload()
			f.deliver(nil)
			f.add(p, pa).fails(txn.ErrAbandonedConnection)
			f.wantState(txn.StateCompleteAbort)
		}},
		{"the connection that began a transaction cannot abort it once it is replaced", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			abandoned, live := f.conn, f.accept()
			f.conn = live
			f.add(p, pa).ok()

			f.conn = abandoned
			f.end(p, abort, oldClient).fails(txn.ErrAbandonedConnection)
			f.wantState(txn.StateOngoing)
		}},
		{"a fenced producer does not displace its successor's connection", func(f *fixture, p txn.Pair) {
			live, successor := f.conn, f.init(txn.NoPair).Pair
			f.conn = f.accept()
			f.add(p, pa).fails(txn.ErrFenced)

			f.conn = live
			f.add(successor, pa).ok()
		}},
		{"a connection that was accepted since can", func(f *fixture, p txn.Pair) {
			second(f, p)
			f.conn = f.accept()
			f.end(p, commit, oldClient).ok()
		}},
		{"a new producer can start on an older connection", func(f *fixture, p txn.Pair) {
			older := second(f, p)
			f.end(p, commit, oldClient).ok()
			f.deliver(nil)

			successor := f.init(txn.NoPair).Pair
			f.conn = older
			f.add(successor, pa).ok()
			f.end(successor, commit, oldClient).ok()
		}},
		{"loading distrusts every open connection", func(f *fixture, p txn.Pair) {
			second(f, p)
			f.reload()
			f.end(p, commit, oldClient).fails(txn.ErrAbandonedConnection)
			f.conn = f.accept()
			f.end(p, commit, oldClient).ok()
		}},
		{"the connection is checked after a wait", func(f *fixture, p txn.Pair) {
			f.add(p, pa).ok()
			f.pause().ok()
			first := f.end(p, commit, oldClient).waits()
			f.conn = f.accept()
			f.end(p, abort, oldClient).ok()
			f.add(p, pb).waits()
			f.deliver(nil)
			first.fails(txn.ErrAbandonedConnection)
			f.wantState(txn.StateOngoing)
		}},
	})
}
