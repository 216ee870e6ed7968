package txncoord

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/coordination"
	"github.com/oncemq/oncemq/internal/kafka/txn"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/transaction/txnrules"
)

const (
	testID                     = "app"
	timeout                    = time.Minute
	alice   security.Principal = "User:alice"
)

var payments = txn.Participant{Topic: [16]byte{8}}

func (n *fakeNode) init(id string) (txn.Pair, error) {
	return n.txns.InitProducerID(n.t.Context(), txn.Init{TransactionalID: id, Pair: txn.NoPair, Timeout: timeout}, alice)
}

func (n *fakeNode) join(p txn.Pair) (txn.Ref, error) {
	return n.txns.Join(n.t.Context(), txn.Join{Writer: txn.Writer{TransactionalID: testID, Add: true}, Pair: p, Participant: payments})
}

func (n *fakeNode) commit(p txn.Pair) (txn.Pair, error) {
	return n.txns.End(n.t.Context(), txn.End{TransactionalID: testID, Pair: p, Commit: true, RaiseEpoch: true})
}

// begin initializes a producer and begins a transaction.
func (n *fakeNode) begin() (txn.Pair, txn.Ref) {
	p := must(n.init(testID))
	return p, must(n.join(p))
}

func must[V any](v V, err error) V {
	if err != nil {
		panic(err)
	}
	return v
}

func errOf[V any](_ V, err error) error { return err }

func wantErr(t *testing.T, what string, got, want error) {
	t.Helper()
	if !errors.Is(got, want) {
		t.Fatalf("%s: error = %v, want %v", what, got, want)
	}
}

// background starts a request and lets it run until it blocks.
func background(request func() error) <-chan error {
	done := make(chan error, 1)
	go func() { done <- request() }()
	synctest.Wait()
	return done
}

// A transaction takes one round each for the last markers, the join and the decision. The fourth is
// its batch's.
func TestConsecutiveTransactionsTakeThreeRoundsHere(t *testing.T) {
	within(t, func(t *testing.T, c *cluster) {
		p, began := must(c.a.init(testID)), time.Now()
		for range 5 {
			must(c.a.join(p))
			p = must(c.a.commit(p))
		}
		if got := time.Since(began); got != 14*round {
			t.Errorf("5 transactions took %d rounds, want 14", got/round)
		}
		if markers, stats := c.takeMarkers(), c.a.txns.Stats(); len(markers) != 5 || stats.Commits != 5 || stats.Ending != 1 {
			t.Errorf("%d markers and %+v, want 5 commits of which 1 is ending", len(markers), stats)
		}
	})
}

// The decision of a deposed coordinator counts exactly if the next leader has its record.
func TestFailoverDuringADecision(t *testing.T) {
	for _, inherit := range []bool{false, true} {
		within(t, func(t *testing.T, c *cluster) {
			p, ref := c.a.begin()
			done := background(func() error { return errOf(c.a.commit(p)) })
			c.elect(c.b, inherit)
			pass(time.Second)
			c.a.stepDown()
			wantErr(t, "EndTxn at the old coordinator", <-done, coordination.ErrNotCoordinator)

			want := []txn.Marker{{ProducerID: p.ID, Number: ref.Number, Commit: true, CoordinatorEpoch: 2}}
			outcomes := must(c.b.txns.Outcomes(t.Context(), ref.Coordinator, []txn.Number{ref.Number, ref.Number + 1}))
			markers := c.takeMarkers()
			if inherit && (!slices.Equal(markers, want) || outcomes[0] != txn.Committed) ||
				!inherit && (len(markers) > 0 || outcomes[0] != txn.Ongoing) || outcomes[1] != txn.Unknown {
				t.Fatalf("inherit = %t: markers %+v and outcomes %v", inherit, markers, outcomes)
			}
			if next := must(c.b.commit(p)); next.Epoch != p.Epoch+1 {
				t.Errorf("the retry returned %+v after %+v", next, p)
			}
			if markers = append(markers, c.takeMarkers()...); !slices.Equal(markers, want) || c.a.txns.Stats().Commits != 0 {
				t.Errorf("markers = %+v, want %+v; the old coordinator has %+v", markers, want, c.a.txns.Stats())
			}
		})
	}
}

func TestDeposedCoordinatorDoesNotRespond(t *testing.T) {
	within(t, func(t *testing.T, c *cluster) {
		ctx, old := t.Context(), c.a.txns
		p, ref := c.a.begin()
		token := must(old.PauseCommits(ctx, 0))
		c.elect(c.b, loseUncommitted)
		next := must(c.b.commit(p))
		requests := map[string]<-chan error{
			"repeated join": background(func() error { return errOf(c.a.join(p)) }),
			"rejected join": background(func() error { return errOf(c.a.join(next)) }),
			"Outcomes":      background(func() error { return errOf(old.Outcomes(ctx, 0, []txn.Number{ref.Number})) }),
			"Describe":      background(func() error { return errOf(old.Describe(ctx, "unknown")) }),
			"ResumeCommits": background(func() error { return old.ResumeCommits(ctx, 0, token) }),
			"PauseCommits":  background(func() error { return errOf(old.PauseCommits(ctx, 0)) }),
		}
		list := background(func() error { return errOf(old.List(ctx, always)) })
		pass(time.Second)
		c.a.stepDown()
		for name, done := range requests {
			wantErr(t, name, <-done, coordination.ErrNotCoordinator)
		}
		wantErr(t, "List", <-list, coordination.ErrLoading)
		wantErr(t, "ResumeCommits at the new coordinator", c.b.txns.ResumeCommits(ctx, 0, token), txnrules.ErrPauseLapsed)
		if all := must(old.List(ctx, always)); len(all) != 0 {
			t.Errorf("List() = %+v without a partition, want nothing", all)
		}
	})
}

func TestAbortByAnotherProducerIsLogged(t *testing.T) {
	within(t, func(t *testing.T, c *cluster) {
		c.a.begin()
		must(c.a.init(testID))
		must(c.a.init(testID))
		if c.logs.Count("transaction aborted by a new producer") != 1 {
			t.Errorf("want one line for the abort; log:\n%s", c.logs.String())
		}
	})
}

func TestTimeoutCountsTheTimeWithoutACoordinator(t *testing.T) {
	within(t, func(t *testing.T, c *cluster) {
		p, ref := c.a.begin()
		c.a.stepDown()
		pass(timeout / 2)

		// The first attempts to read the clocks fail.
		c.locked(func() { c.metadataErr = errUnreachable })
		c.elect(c.b, loseUncommitted)
		pass(timeout / 4)
		c.locked(func() { c.metadataErr = nil })

		pass(timeout/4 - 2*round)
		if got := c.b.txns.Stats(); got.Ongoing != 1 || got.IDs != 1 || got.Partitions != 1 || got.OldestAge != timeout-round {
			t.Fatalf("Stats() = %+v, want one transaction that is about to time out", got)
		}
		pass(3 * round)
		if got, want := c.takeMarkers(), (txn.Marker{ProducerID: p.ID, Number: ref.Number, CoordinatorEpoch: 2}); !slices.Equal(got, []txn.Marker{want}) {
			t.Errorf("markers = %+v, want %+v", got, want)
		}
		wantErr(t, "commit", errOf(c.b.commit(p)), txn.ErrFenced)
		if got := c.b.txns.Stats(); got.Timeouts != 1 || got.Aborts != 0 || got.OldestAge != 0 || c.logs.Count("transaction timed out") != 1 {
			t.Errorf("Stats() = %+v, want one timeout; log:\n%s", got, c.logs.String())
		}
	})
}

func TestFailingMarkersHoldUpOnlyTheirID(t *testing.T) {
	within(t, func(t *testing.T, c *cluster) {
		p, _ := c.a.begin()
		c.locked(func() { c.markerErr = errUnreachable })
		p = must(c.a.commit(p))
		wantErr(t, "join", errOf(c.a.join(p)), txn.ErrMarkersPending)
		wantErr(t, "pause", errOf(c.a.txns.PauseCommits(t.Context(), 0)), txn.ErrMarkersPending)
		must(c.a.init("other"))
		const line = `failed to write transaction marker; retrying" topic=payments`
		early := c.logs.Count(line)
		if pass(10 * time.Second); early != 0 || c.logs.Count(line) != 1 {
			t.Errorf("want one warning after 10 s; log:\n%s", c.logs.String())
		}
		c.locked(func() { c.markerErr = nil })
		must(c.a.join(p))
	})
}

func TestPauseHoldsCommits(t *testing.T) {
	within(t, func(t *testing.T, c *cluster) {
		p, _ := c.a.begin()
		token := must(c.a.txns.PauseCommits(t.Context(), 0))
		done := background(func() error { return errOf(c.a.commit(p)) })
		if pass(time.Second); len(done) > 0 {
			t.Fatalf("the commit returned %v during the pause", <-done)
		}
		wantErr(t, "resume", c.a.txns.ResumeCommits(t.Context(), 0, token), nil)
		wantErr(t, "commit", <-done, nil)
		wantErr(t, "pause of an unknown partition", errOf(c.a.txns.PauseCommits(t.Context(), 1)), coordination.ErrNotCoordinator)
	})
}

// The coordinator moves away from node a and back, while the producer's second transaction is open.
func TestFormerCoordinatorDistrustsLookupsOfItsOwnTerm(t *testing.T) {
	within(t, func(t *testing.T, c *cluster) {
		ctx, p := t.Context(), must(c.a.init(testID))
		add := txn.Add{TransactionalID: testID, Pair: p, Participants: []txn.Participant{payments}, Connection: c.a.txns.Accept()}
		end := txn.End{TransactionalID: testID, Pair: p, Connection: add.Connection}
		wantErr(t, "first add", c.a.txns.AddParticipants(ctx, add), nil)
		must(c.a.txns.End(ctx, end))
		wantErr(t, "second add", c.a.txns.AddParticipants(ctx, add), nil)

		c.elect(c.a, loseUncommitted)
		end.Located = c.term - 1
		wantErr(t, "EndTxn after a new term", errOf(c.a.txns.End(ctx, end)), txn.ErrAbandonedConnection)

		c.elect(c.b, loseUncommitted)
		c.elect(c.a, loseUncommitted)
		wantErr(t, "EndTxn after the return", errOf(c.a.txns.End(ctx, end)), txn.ErrAbandonedConnection)

		end.Located = c.term - 1
		wantErr(t, "EndTxn after a lookup of node b", errOf(c.a.txns.End(ctx, end)), nil)
	})
}

func TestSlowProducerIDsDoNotBlockTheShard(t *testing.T) {
	within(t, func(t *testing.T, c *cluster) {
		p, _ := c.a.begin()
		c.locked(func() { c.issuing, c.metadataErr = make(chan struct{}), txn.ErrFenced })
		done := background(func() error { return errOf(c.a.init("other")) })
		must(c.a.commit(p))
		close(c.issuing)
		if err := <-done; !errors.Is(err, coordination.ErrLoading) || txn.IsFatal(err) {
			t.Errorf("InitProducerID() = %v, want only a retriable error", err)
		}
		if !slices.Equal(c.owners, []security.Principal{alice, alice}) {
			t.Errorf("producer IDs were issued for %v, want two for %s", c.owners, alice)
		}
	})
}

func TestDisabledNeedsConfirmedMetadata(t *testing.T) {
	within(t, func(t *testing.T, c *cluster) {
		c.enable("false")
		wantErr(t, "disabled", errOf(c.a.init(testID)), txn.ErrDisabled)
		c.locked(func() { c.a.stale, c.metadataErr = c.state.View(), errUnreachable })
		c.enable("true")
		wantErr(t, "unconfirmed", errOf(c.a.init(testID)), coordination.ErrLoading)
		c.locked(func() { c.metadataErr = nil })
		must(c.a.init(testID))
	})
}

func TestFullDisk(t *testing.T) {
	within(t, func(t *testing.T, c *cluster) {
		p, _ := c.a.begin()
		c.locked(func() { c.full, c.headroom = true, 0 })
		wantErr(t, "commit at the floor", errOf(c.a.commit(p)), coordination.ErrDiskFull)
		must(c.a.txns.Describe(t.Context(), testID))
		c.locked(func() { c.headroom = 1 << 20 })
		wantErr(t, "new transaction", errOf(c.a.join(must(c.a.commit(p)))), coordination.ErrDiskFull)
	})
}

func TestExpiryNeedsTheOtherNodes(t *testing.T) {
	within(t, func(t *testing.T, c *cluster) {
		must(c.a.init(testID))
		c.locked(func() { c.metadataErr = errUnreachable })
		pass(expiration - time.Minute)
		c.locked(func() {
			if c.cutoffs != 0 {
				t.Errorf("%d polls while nothing could expire", c.cutoffs)
			}
		})
		pass(expiration)
		must(c.a.txns.Describe(t.Context(), testID))
		c.locked(func() { c.metadataErr = nil })
		pass(expiryIntervalMax)
		c.elect(c.b, loseUncommitted)
		wantErr(t, "Describe", errOf(c.b.txns.Describe(t.Context(), testID)), txn.ErrNotFound)
	})
}

func TestMemoryLimitEvictsOldIDs(t *testing.T) {
	within(t, func(t *testing.T, c *cluster) {
		for i := range 17 { // the last one reaches the limit
			must(c.a.init(fmt.Sprintf("%32000d", i)))
		}

		wantErr(t, "while all IDs are new", errOf(c.a.init(testID)), txn.ErrFull)
		pass(time.Minute)
		must(c.a.init(testID))

		synctest.Wait()
		if got := c.a.txns.Stats(); got.IDs != 17 || got.Evictions != 1 || got.Rejections != 1 || got.Usage < 0.9 || got.Usage > 1 {
			t.Errorf("Stats() = %+v, want a full partition after 1 eviction and 1 rejection", got)
		}
		if c.logs.Count("shared limit reached") != 2 {
			t.Errorf("want a warning for each; log:\n%s", c.logs.String())
		}
	})
}

func TestRewrittenLogKeepsTheIDs(t *testing.T) {
	within(t, func(t *testing.T, c *cluster) {
		for _, id := range []string{"z", "hidden", "m"} {
			must(c.a.init(id))
		}
		p, _ := c.a.begin()
		for range 50 {
			p = must(c.a.commit(p))
			must(c.a.join(p))
		}
		c.elect(c.b, loseUncommitted)
		var ids []string
		for _, d := range must(c.b.txns.List(t.Context(), func(d txn.Description) bool { return d.TransactionalID != "hidden" })) {
			ids = append(ids, d.TransactionalID)
		}
		if start := c.b.Status().LogStart; start == 0 || !slices.Equal(ids, []string{testID, "m", "z"}) {
			t.Errorf("IDs = %q from offset %d, want three from a rewritten log", ids, start)
		}
		must(c.b.commit(p))
	})
}

func TestCanceledRequestStillTakesEffect(t *testing.T) {
	within(t, func(t *testing.T, c *cluster) {
		p, _ := c.a.begin()
		ctx, cancel := context.WithTimeout(t.Context(), round/2)
		defer cancel()
		wantErr(t, "EndTxn", errOf(c.a.txns.End(ctx, txn.End{TransactionalID: testID, Pair: p})), coordination.ErrNotCoordinator)
		if pass(round); len(c.takeMarkers()) != 1 || c.a.txns.Stats().Aborts != 1 {
			t.Errorf("Stats() = %+v, want an abort with its marker", c.a.txns.Stats())
		}
	})
}
