package outbox

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/outbox/store"
)

// Config configures a Relay. All fields are required.
type Config struct {
	Store   *store.Store
	Cluster Cluster
	// Name must differ from that of every other relay. It is stored with the leases.
	Name string
	// PollInterval is the time between two polls while rows arrive.
	PollInterval time.Duration
	// Keep is the time after which a sent row is deleted, or 0 for never.
	Keep   time.Duration
	Logger *slog.Logger
	Now    func() time.Time
}

// Relay sends the rows of one outbox table.
type Relay struct {
	cfg      Config
	shared   *shared
	counters counters
	impaired atomic.Bool

	running sync.WaitGroup
	mu      sync.Mutex
	workers map[string]*worker // by topic
}

// NewRelay returns a relay that has not connected yet.
func NewRelay(cfg Config) *Relay { return newRelay(cfg, newShared()) }

func newRelay(cfg Config, shared *shared) *Relay {
	return &Relay{
		cfg:      cfg,
		shared:   shared,
		counters: counters{counts: make(map[Counter]int64)},
		workers:  make(map[string]*worker),
	}
}

// Store returns that of the Config.
func (r *Relay) Store() *store.Store { return r.cfg.Store }

// Impaired reports whether the relay has not been able to start, or the table lacks an index.
func (r *Relay) Impaired() bool { return r.impaired.Load() }

// Run relays until ctx ends, and then returns nil. It waits for a database or a cluster that is
// down. The only error is a store.SetupError at the start. Only after that may Run be called again.
func (r *Relay) Run(ctx context.Context) error {
	database := &problemLog{
		log: r.cfg.Logger, now: r.cfg.Now,
		failing: "cannot use the database; waiting for it", recovered: "database is available",
	}
	if err := r.awaitDatabase(ctx, database); err != nil || ctx.Err() != nil {
		return err
	}
	r.cfg.Logger.Info("relay started", "relay", r.cfg.Name)

	// The rounds in progress may finish. A row that stays unmarked during a long stop would become
	// unknown.
	roundCtx, endRounds := context.WithCancel(context.WithoutCancel(ctx))
	defer endRounds()

	// The known topics come first, so that they get workers even at the limit.
	topics := &problemLog{log: r.cfg.Logger, now: r.cfg.Now, failing: "some topics may not be served", recovered: "all topics are served"}
	topics.note(r.serveKnownTopics(ctx, roundCtx))
	r.running.Go(func() {
		for delay.Sleep(ctx, checkInterval) {
			if err := r.serveKnownTopics(ctx, roundCtx); ctx.Err() == nil {
				topics.note(err)
			}
		}
	})
	r.running.Go(func() { r.watchIndexes(ctx) })
	r.poll(ctx, roundCtx, database)

	limit := time.AfterFunc(stopTimeout, endRounds)
	defer limit.Stop()
	r.running.Wait()

	// A round that waits for a lost cluster has used up its time, and the database may still work.
	releaseCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), stopTimeout)
	defer cancel()
	if err := r.cfg.Store.Release(releaseCtx, r.cfg.Name); err != nil {
		r.cfg.Logger.Warn("another relay must wait for the leases to expire", "error", describe(err))
	}
	r.cfg.Logger.Info("relay stopped")
	return nil
}

func (r *Relay) awaitDatabase(ctx context.Context, database *problemLog) error {
	for {
		err := r.cfg.Store.Check(ctx)
		if err == nil {
			err = r.cfg.Store.CheckRights(ctx)
		}

		if _, lasting := errors.AsType[store.SetupError](err); lasting {
			r.impaired.Store(true)
			return err
		}
		if ctx.Err() != nil {
			return nil
		}

		database.note(err)
		if err == nil || !delay.Sleep(ctx, retryInterval) {
			return nil
		}
	}
}

// watchIndexes reports a missing index until ctx ends. The relay works without one, but slowly.
func (r *Relay) watchIndexes(ctx context.Context) {
	indexes := &problemLog{log: r.cfg.Logger, now: r.cfg.Now, failing: "an index is missing", recovered: "the table has its indexes"}
	for {
		err := r.cfg.Store.CheckIndexes(ctx)
		if _, missing := errors.AsType[store.SetupError](err); missing || err == nil {
			r.impaired.Store(missing)
			indexes.note(err)
		}

		if !delay.Sleep(ctx, tableCheckInterval) {
			return
		}
	}
}

// rejectUnreadable is store.Store.RejectUnreadable after a query has failed with cause.
func (r *Relay) rejectUnreadable(ctx context.Context, topic string, cause error) (store.RowID, error) {
	examined, err := r.cfg.Store.RejectUnreadable(ctx, topic)
	if err == nil {
		r.cfg.Logger.Error("rows need an operator; see `oncemq outbox status`", "outcome", store.Rejected, "detail", describe(cause))
	}
	return examined, err
}

// activeTopics gets past names that cannot be read, even if more of them keep arriving.
func (r *Relay) activeTopics(ctx context.Context) ([]string, error) {
	topics, err := r.cfg.Store.ActiveTopics(ctx, TopicsMax)
	if !store.IsUnreadable(err) {
		return topics, err
	}

	if _, err := r.rejectUnreadable(ctx, "", err); err != nil {
		return nil, err
	}
	return r.cfg.Store.ActiveASCIITopics(ctx, TopicsMax)
}

// poll wakes the workers of the topics that have pending rows, until ctx ends.
func (r *Relay) poll(ctx, roundCtx context.Context, database *problemLog) {
	lastWork := r.cfg.Now()
	for {
		began := r.cfg.Now()
		active, err := r.activeTopics(ctx)
		if err != nil {
			// The check names the cause if the table has changed, and notices new policies.
			err = cmp.Or(r.cfg.Store.Check(ctx), err)
		}
		if ctx.Err() != nil {
			return
		}
		database.note(err)

		for _, topic := range active {
			if w := r.workerOf(ctx, roundCtx, topic); w != nil && w.wake() {
				lastWork = began
			}
		}

		interval := max(r.cfg.PollInterval, min(began.Sub(lastWork)/100, idlePollInterval), r.shared.pollIntervalMin())
		if err != nil {
			interval = max(interval, retryInterval)
		}

		// Polls that have become slow take at most half of the time.
		elapsed := r.cfg.Now().Sub(began)
		if !delay.Sleep(ctx, max(interval-elapsed, min(elapsed, retryInterval))) {
			return
		}
	}
}

// serveKnownTopics starts the workers of the topics that the database has a Destination for. A
// topic without pending rows needs its keeper too, because a promotion makes rows pending again.
func (r *Relay) serveKnownTopics(ctx, roundCtx context.Context) error {
	known, err := r.cfg.Store.Destinations(ctx, TopicsMax)
	for _, d := range known {
		// At the limit, the polls may find only other topics, such as invalid names that a bug has
		// inserted.
		if w := r.workerOf(ctx, roundCtx, d.Topic); w != nil && len(known) == TopicsMax && d.IDs != (store.IDs{}) {
			w.wake()
		}
	}

	if len(known) == TopicsMax {
		return fmt.Errorf("the table has reached the limit of %d topics", TopicsMax)
	}
	return err
}

// workerOf returns a topic's worker, and starts it together with its keeper if necessary. It
// returns nil at TopicsMax.
func (r *Relay) workerOf(ctx, roundCtx context.Context, topic string) *worker {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w := r.workers[topic]; w != nil || len(r.workers) == TopicsMax {
		return w
	}

	w := newWorker(r, topic)
	r.workers[topic] = w

	ctx, stopWorker := context.WithCancel(ctx)
	r.running.Go(func() { w.run(ctx, roundCtx) })
	r.running.Go(func() {
		newKeeper(r, w).run(ctx)
		stopWorker()

		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.workers, topic)
	})
	return w
}
