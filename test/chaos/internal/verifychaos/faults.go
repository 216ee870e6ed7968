package verifychaos

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

const (
	// A fault and the calm after it each last up to these, except in the first round.
	maxFault, maxCalm = 4 * time.Second, 3 * time.Second
	// firstRoundDivisor shortens the first round, so that a short run has several kinds of fault.
	firstRoundDivisor = 4
)

// faults injects one fault at a time.
type faults struct {
	brokers *brokerproc.Cluster
	round   []Fault // injected in random order, again and again
	rng     *rand.Rand
	out     io.Writer
}

// inject injects faults until loading ends, and leaves all nodes running.
func (f *faults) inject(ctx, loading context.Context) error {
	start, count := time.Now(), 0
	wait := func(limit time.Duration) {
		if count < len(f.round) {
			limit /= firstRoundDivisor
		}
		select {
		case <-time.After(time.Duration(f.rng.Int64N(int64(limit)))):
		case <-loading.Done():
		}
	}
	for order := []int(nil); ; count, order = count+1, order[1:] {
		if len(order) == 0 {
			order = f.rng.Perm(len(f.round))
		}
		wait(maxCalm)
		if loading.Err() != nil {
			break
		}
		next := f.round[order[0]]
		hit := f.rng.Perm(nodes)[:next.nodes]
		fmt.Fprintf(f.out, "%.1f s: %s %s\n", time.Since(start).Seconds(), next.name, names(hit))
		if err := f.apply(ctx, next, hit, func() { wait(maxFault) }); err != nil {
			return fmt.Errorf("%s %s: %w", next.name, names(hit), err)
		}
	}
	fmt.Fprintf(f.out, "%d faults of nodes\n", count)
	if count == 0 {
		return errors.New("no node had a fault during the load")
	}
	return nil
}

// apply injects a fault, calls wait, and brings the nodes back.
func (f *faults) apply(ctx context.Context, next Fault, hit []int, wait func()) error {
	if err := f.checkRunning(); err != nil {
		return err
	}
	if err := f.each(ctx, hit, next.prepare); err != nil {
		return err
	}
	if err := f.each(ctx, hit, next.begin); err != nil {
		return err
	}
	wait()
	if err := f.each(ctx, hit, next.end); err != nil {
		return err
	}
	return f.awaitReady(ctx)
}

// each takes a step on the given nodes, unless it is nil.
func (f *faults) each(ctx context.Context, hit []int, take step) error {
	if take == nil {
		return nil
	}
	for _, node := range hit {
		if err := take(ctx, f.brokers, node); err != nil {
			return err
		}
	}
	return nil
}

func (f *faults) awaitReady(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, waitTimeout)
	defer cancel()
	_, err := f.brokers.AwaitReady(ctx)
	return err
}

// checkRunning fails if a node has exited by itself. Call it between faults.
func (f *faults) checkRunning() error {
	for i := range nodes {
		if b := f.brokers.Node(i); b.Exited() {
			return fmt.Errorf("node %d has exited:\n%s", i+1, b.Output())
		}
	}
	return nil
}

// names returns the names of the nodes' directories.
func names(hit []int) (text string) {
	for _, i := range hit {
		text += fmt.Sprint(" node-", i+1)
	}
	return text[1:]
}
