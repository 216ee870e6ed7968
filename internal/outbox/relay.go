package outbox

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"golang.org/x/sync/semaphore"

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
	// Keep is the time after which a sent row is deleted.
	Keep   time.Duration
	Logger *slog.Logger
	Now    func() time.Time
}

// Relay sends the rows of one outbox table.
type Relay struct {
	cfg      Config
	memory   *semaphore.Weighted // the bytes of the rows that the workers hold
	counters counters

	running sync.WaitGroup
	mu      sync.Mutex
	workers map[string]*worker // by topic
}

// NewRelay returns a relay that has not connected yet.
func NewRelay(cfg Config) *Relay {
	return &Relay{
		cfg:      cfg,
		memory:   semaphore.NewWeighted(relayBytesMax),
		counters: counters{counts: make(map[Counter]int64)},
		workers:  make(map[string]*worker),
	}
}

// Run relays until ctx ends, and then returns nil. It waits for a database or a cluster that is down. The
// only error is a store.SetupError at the start. Run may be called once.
func (r *Relay) Run(ctx context.Context) error {
	database := &problemLog{
		log: r.cfg.Logger, now: r.cfg.Now,
		failing: "cannot use the database; waiting for it", recovered: "database is available",
	}
	if err := r.awaitDatabase(ctx, database); err != nil || ctx.Err() != nil {
		return err
	}
	r.cfg.Logger.Info("relay started", "table", r.cfg.Store.Table().String(), "relay", r.cfg.Name)

	// The rounds in progress may finish. A row that stays unmarked during a long stop would become unknown.
	rounds, endRounds := context.WithCancel(context.WithoutCancel(ctx))
	defer endRounds()

	r.poll(ctx, rounds, database)

	limit := time.AfterFunc(stopTimeout, endRounds)
	defer limit.Stop()
	r.running.Wait()

	if err := r.cfg.Store.Release(rounds, r.cfg.Name); err != nil {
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
			return err
		}
		if ctx.Err() != nil {
			return nil
		}

		database.note(err)
		if err == nil || !sleep(ctx, retryInterval, nil) {
			return nil
		}
	}
}

// poll wakes the workers of the topics that have pending rows, until ctx ends.
func (r *Relay) poll(ctx, rounds context.Context, database *problemLog) {
	limit := &problemLog{log: r.cfg.Logger, now: r.cfg.Now, failing: "some topics are not served", recovered: "all topics are served"}
	lastWork := r.cfg.Now()
	var listed time.Time

	for {
		began := r.cfg.Now()
		active, err := r.cfg.Store.ActiveTopics(ctx, TopicsMax+1)

		// A topic without pending rows needs its keeper too, because a promotion makes rows pending again.
		var known []store.Destination
		if err == nil && began.Sub(listed) >= checkInterval {
			known, err = r.cfg.Store.Destinations(ctx, TopicsMax+1)
			listed = began
		}
		if ctx.Err() != nil {
			return
		}
		database.note(err)

		served := true
		for _, d := range known {
			served = r.workerOf(ctx, rounds, d.Topic) != nil && served
		}
		for _, topic := range active {
			w := r.workerOf(ctx, rounds, topic)
			served = w != nil && served
			if w != nil && w.wake() {
				lastWork = began
			}
		}
		if !served {
			limit.note(fmt.Errorf("the table has more than %d topics", TopicsMax))
		} else if listed == began {
			limit.note(nil)
		}

		interval := max(r.cfg.PollInterval, min(began.Sub(lastWork)/100, idlePollInterval))
		if err != nil {
			interval = max(interval, retryInterval)
		}
		if !sleep(ctx, interval-r.cfg.Now().Sub(began), nil) {
			return
		}
	}
}

// workerOf returns a topic's worker, and starts it together with its keeper if necessary. It returns nil
// at TopicsMax.
func (r *Relay) workerOf(ctx, rounds context.Context, topic string) *worker {
	r.mu.Lock()
	defer r.mu.Unlock()
	if w := r.workers[topic]; w != nil || len(r.workers) == TopicsMax {
		return w
	}

	w := newWorker(r, topic)
	r.workers[topic] = w

	ctx, stopWorker := context.WithCancel(ctx)
	r.running.Go(func() { w.run(ctx, rounds) })
	r.running.Go(func() {
		newKeeper(r, w).run(ctx)
		stopWorker()

		r.mu.Lock()
		defer r.mu.Unlock()
		delete(r.workers, topic)
	})
	return w
}

// sleep waits for a duration or for a signal, whose channel may be nil. It returns false if ctx has ended.
func sleep(ctx context.Context, d time.Duration, signal <-chan struct{}) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()

	select {
	case <-ctx.Done():
	case <-timer.C:
	case <-signal:
	}
	return ctx.Err() == nil
}

// notify puts a signal into a channel with room for one, unless it has one already.
func notify(signal chan<- struct{}) {
	select {
	case signal <- struct{}{}:
	default:
	}
}
