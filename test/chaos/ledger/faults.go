package main

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"time"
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

// target is a program, a database server or a set of nodes.
type target interface {
	Kill() error
	Restart(context.Context) error
	Pause() error
	Resume() error
}

// fault is a kind of fault. inject returns once its target runs again.
type fault struct {
	name   string
	length time.Duration // roughly, so that it does not begin at the end of a phase
	inject func(context.Context, *rand.Rand) error
}

// lane injects the faults of one component, one at a time and in rounds that have each kind once.
// All lanes run at once, so the faults of different components overlap.
type lane struct {
	component string
	faults    []fault
	// needsStandby is set for a component that does not run while a site is lost.
	needsStandby bool

	rng    *rand.Rand
	round  []int          // the faults that are left in this round
	counts map[string]int // by name
}

// newLanes gives no lane more kinds of fault than it has phases, because a phase on overloaded CPUs
// may have time for only one.
func (w *world) newLanes() []*lane {
	oneOf := func(services ...*service) picker {
		return func(rng *rand.Rand) target { return services[rng.IntN(len(services))] }
	}
	oneNode := func(s **site) picker {
		return func(rng *rand.Rand) target { return nodeSet{site: *s, indexes: []int{rng.IntN(nodes)}} }
	}
	allNodes := func(*rand.Rand) target { return w.active.all() }

	lanes := []*lane{
		{component: "shop", faults: killAndPause(oneOf(w.shops...))},
		{component: "shop's database", faults: killAndPause(func(*rand.Rand) target { return w.shopDB.server })},
		{component: "relay", faults: w.relayFaults()},
		{component: "node", faults: append(killAndPause(oneNode(&w.active)), killFault("kill of all", allNodes))},
		{component: "copier", faults: killAndPause(oneOf(w.copier)), needsStandby: true},
		{component: "standby's node", faults: killAndPause(oneNode(&w.passive)), needsStandby: true},
		{component: "bookkeeper", faults: workerFaults(oneOf(w.bookkeepers...))},
		{component: "charger", faults: workerFaults(oneOf(w.chargers...))},
		{component: "provider", faults: killAndPause(oneOf(w.provider))},
		{component: "ledger's database", faults: killAndPause(func(*rand.Rand) target { return w.ledgerDB.server })},
	}
	for i, l := range lanes {
		l.rng = rand.New(rand.NewPCG(w.seed, uint64(i)))
		l.counts = map[string]int{}
	}
	return lanes
}

// picker chooses the target of a fault.
type picker func(*rand.Rand) target

func killFault(name string, pick picker) fault {
	return fault{name: name, length: maxFault, inject: func(ctx context.Context, rng *rand.Rand) error {
		return kill(ctx, pick(rng), upTo(rng, maxFault))
	}}
}

func killAndPause(pick picker) []fault {
	return []fault{
		killFault("kill", pick),
		{name: "pause", length: maxFault, inject: func(ctx context.Context, rng *rand.Rand) error {
			return pause(ctx, pick(rng), upTo(rng, maxFault))
		}},
	}
}

func workerFaults(pick picker) []fault {
	long := func(ctx context.Context, rng *rand.Rand) error { return pause(ctx, pick(rng), longPause) }
	return append(killAndPause(pick), fault{name: "long pause", length: longPause, inject: long})
}

func kill(ctx context.Context, t target, downtime time.Duration) error {
	if err := t.Kill(); err != nil {
		return err
	}
	sleep(ctx, downtime)

	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	return t.Restart(ctx)
}

func pause(ctx context.Context, t target, length time.Duration) error {
	if err := t.Pause(); err != nil {
		return err
	}
	sleep(ctx, length)
	return t.Resume()
}

func upTo(rng *rand.Rand, limit time.Duration) time.Duration {
	return time.Duration(rng.Int64N(int64(limit)))
}

// injectFaults runs one phase of faults. All processes run again when it returns.
func (w *world) injectFaults(ctx context.Context, length time.Duration) error {
	w.logf("injecting faults while the clients use %s", w.active.name)
	end := time.Now().Add(length)
	if w.lanes == nil {
		w.lanes = w.newLanes()
	}

	var lanes sync.WaitGroup
	for _, l := range w.lanes {
		if l.needsStandby && w.passive == nil {
			continue
		}
		lanes.Go(func() {
			if err := l.run(ctx, end, w.trace); err != nil {
				w.abort(err)
			}
		})
	}
	lanes.Wait()

	err := errors.Join(ctx.Err(), w.active.checkRunning())
	if w.passive != nil {
		err = errors.Join(err, w.passive.checkRunning())
	}
	return err
}

// run injects at least one fault, and further ones that fit before the end.
func (l *lane) run(ctx context.Context, end time.Time, trace func(string)) error {
	for first := true; ; first = false {
		if len(l.round) == 0 {
			l.round = l.rng.Perm(len(l.faults))
		}
		next := l.faults[l.round[0]]

		// The calm does not come from the seed, or the timing would change the later choices.
		calm := rand.N(maxCalm)
		if first {
			calm /= firstCalmDivisor
		} else if time.Until(end) < calm+next.length {
			sleep(ctx, time.Until(end))
			return nil
		}
		sleep(ctx, calm)
		if ctx.Err() != nil {
			return nil
		}

		name := l.component + ": " + next.name
		trace(name + " begins")
		if err := next.inject(ctx, l.rng); err != nil {
			return fmt.Errorf("%s: %w", name, err)
		}
		trace(name + " has ended")

		l.round = slices.Delete(l.round, 0, 1)
		l.counts[next.name]++
	}
}
