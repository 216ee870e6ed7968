package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
)

const (
	// A kill or a short pause lasts up to maxFault, and the calm before a fault up to maxCalm.
	maxFault = 2 * time.Second
	maxCalm  = 12 * time.Second
	// firstCalmDivisor shortens the first calm of each phase, so that a short phase has faults.
	firstCalmDivisor = 6
	// longPause outlasts the groups' sessions and locks.
	longPause = max(sessionTimeout, lockDuration) + 2*time.Second
)

// fault is a kind of fault. inject returns once its target runs again.
type fault struct {
	name   string
	length time.Duration // roughly, so that it does not begin at the end of a phase
	inject func(context.Context, *rand.Rand) error
}

func (f *fault) String() string { return f.name }

// lane injects the faults of one component, one at a time and in rounds that have each kind once.
// All lanes run at once, so the faults of different components overlap.
type lane struct {
	component string
	faults    []*fault
	// needsStandby is set for a component that does not run while a site is lost.
	needsStandby bool

	rng      *rand.Rand
	schedule *chaos.Schedule[*fault]
}

// newLanes gives no lane more kinds of fault than it has phases, because a phase on overloaded CPUs
// may have time for only one.
func (w *world) newLanes() []*lane {
	oneNode := func(s **site) picker {
		return func(_ context.Context, rng *rand.Rand) (chaos.Target, error) {
			return nodeSet{Nodes: chaos.Some(*s, rng.IntN(nodes)), run: w.Run}, nil
		}
	}
	allNodes := func(context.Context, *rand.Rand) (chaos.Target, error) { return w.allOf(w.active), nil }
	shopServer := func(context.Context, *rand.Rand) (chaos.Target, error) { return w.shopDB.server, nil }

	lanes := []*lane{
		{component: "shop", faults: w.killAndPause(oneOf(w.shops...))},
		{component: "shop's database", faults: w.killAndPause(shopServer)},
		{component: "relay", faults: w.relayFaults()},
		{component: "node", faults: append(w.killAndPause(oneNode(&w.active)), w.shortFault("kill of all", chaos.Kill, allNodes))},
		{component: "copier", faults: w.killAndPause(oneOf(w.copier)), needsStandby: true},
		{component: "standby's node", faults: w.killAndPause(oneNode(&w.passive)), needsStandby: true},
		{component: "bookkeeper", faults: w.workerFaults(w.bookkeepers)},
		{component: "charger", faults: w.workerFaults(w.chargers)},
		{component: "provider", faults: w.killAndPause(oneOf(w.provider))},
		{component: "ledger's database", faults: w.killAndPause(oneOf(w.ledgerDB.server))},
	}
	for i, l := range lanes {
		l.rng = w.Rand(i)
		l.schedule = chaos.NewSchedule(l.rng, l.faults...)
	}
	return lanes
}

// picker chooses the target of a fault.
type picker func(context.Context, *rand.Rand) (chaos.Target, error)

func oneOf[T chaos.Target](targets ...T) picker {
	return func(_ context.Context, rng *rand.Rand) (chaos.Target, error) { return chaos.Pick(rng, targets...), nil }
}

// shortFault returns a fault that lasts up to maxFault.
func (w *world) shortFault(name string, kind func(chaos.Target) chaos.Fault, pick picker) *fault {
	return &fault{name: name, length: maxFault, inject: func(ctx context.Context, rng *rand.Rand) error {
		target, err := pick(ctx, rng)
		if err != nil {
			return err
		}
		return w.InTime(ctx, func(ctx context.Context) error { return kind(target).Inject(ctx, w.For(chaos.UpTo(rng, maxFault))) })
	}}
}

func (w *world) killAndPause(pick picker) []*fault {
	return []*fault{w.shortFault("kill", chaos.Kill, pick), w.shortFault("pause", chaos.Pause, pick)}
}

func (w *world) workerFaults(workers []*service) []*fault {
	long := func(ctx context.Context, rng *rand.Rand) error {
		return chaos.Pause(chaos.Pick(rng, workers...)).Inject(ctx, w.For(longPause))
	}
	return append(w.killAndPause(oneOf(workers...)), &fault{name: "long pause", length: longPause, inject: long})
}

// injectFaults runs one phase of faults. All processes run again when it returns.
func (w *world) injectFaults(ctx context.Context, length time.Duration) error {
	w.Logf("injecting faults while the clients use %s", w.active.name)
	end := time.Now().Add(length)
	if w.lanes == nil {
		w.lanes = w.newLanes()
	}

	lanes, ctx := errgroup.WithContext(ctx) // which Wait cancels
	watched := make(chan error, 1)
	go func() { watched <- w.watchStatus(ctx) }()

	for _, l := range w.lanes {
		if !l.needsStandby || w.passive != nil {
			lanes.Go(func() error { return w.runLane(ctx, l, end) })
		}
	}
	err := lanes.Wait()
	return errors.Join(err, <-watched)
}

// runLane injects at least one fault, and further ones that fit before the end.
func (w *world) runLane(ctx context.Context, l *lane, end time.Time) error {
	for first := true; ; first = false {
		// The calm does not come from the seed, or the timing would change the later choices.
		next, calm := l.schedule.Next(), rand.N(maxCalm)
		if first {
			calm /= firstCalmDivisor
		} else if time.Until(end) < calm+next.length {
			l.schedule.Repeat(next)
			return w.Wait(ctx, time.Until(end))
		}
		if err := w.Wait(ctx, calm); err != nil {
			return err
		}

		name := l.component + ": " + next.name
		w.trace(name + " begins")
		if err := next.inject(ctx, l.rng); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		w.trace(name + " has ended")
		l.schedule.Count(next)
	}
}
