//go:build linux

package main

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// failoverPoll is the time between two checks of a failover's progress.
const failoverPoll = 2 * time.Millisecond

// These measures are the time from the last election until a new key is stored.
const storedAfterKill, storedAfterFreeze = "ms after a kill", "ms after a freeze"

// nodeFaults are the ways in which a node fails.
var nodeFaults = []struct {
	measure string
	inject  func(*brokerproc.Broker) error
}{{storedAfterKill, (*brokerproc.Broker).Kill}, {storedAfterFreeze, (*brokerproc.Broker).Pause}}

// failoverRow measures each fault with both placements of topic scope.
func (b *scopeSuite) failoverRow() row {
	r := row{name: "scope-failover", title: "from a failover's last election until a new key is stored", section: scopes}
	subjects := slices.DeleteFunc(slices.Clone(b.subjects), func(s string) bool { return s != topicScope && s != spreadScope })
	for _, fault := range nodeFaults {
		r.published = append(r.published, fault.measure)
		for _, subject := range subjects {
			r.targets = append(r.targets, atMost(subject, medianOf(subject, fault.measure), 100, fault.measure))
		}
	}

	r.measure = func(s *session, ctx context.Context, v values) error {
		var contenders []contender
		for _, fault := range nodeFaults {
			l := scopeLoad{partitions: 6, send: func(r *scopeRun, ctx context.Context) (sample, error) {
				took, err := r.failover(ctx, fault.inject)
				return sample{fault.measure: millis(took)}, err
			}}
			for _, subject := range subjects {
				run := func(n *nodes) (sample, error) { return b.run(ctx, s, n, r.name, subject, l) }
				contenders = append(contenders, s.onNewNodes(ctx, subject, l.nodes(), run))
			}
		}
		return s.alternate(ctx, v, contenders...)
	}
	return r
}

// failover fails a leader, and at once sends a new key to partition 0. That partition keeps its
// leader, unless one node leads all.
func (r *scopeRun) failover(ctx context.Context, fail func(*brokerproc.Broker) error) (time.Duration, error) {
	if _, err := r.atRate(ctx, 1000, r.duration/10); err != nil {
		return 0, err
	}
	partitions, err := r.cluster.describe(0)
	if err != nil {
		return 0, err
	}
	other := slices.IndexFunc(partitions, func(p partitionInfo) bool {
		return p.Leader > 0 && p.Leader != partitions[0].Leader
	})
	victim := int(partitions[max(other, 0)].Leader - 1)
	if victim < 0 {
		return 0, errors.New("the topic has no leader")
	}
	if err := fail(r.cluster.nodes.Node(victim)); err != nil {
		return 0, err
	}

	var stored time.Time
	acknowledged := make(chan error, 1)
	go func() {
		err := r.storeNewKey(ctx, victim)
		stored = time.Now()
		acknowledged <- err
	}()
	elected, err := r.awaitElections(ctx, victim)
	err = errors.Join(err, <-acknowledged)
	return stored.Sub(elected), err
}

// storeNewKey offers a record to the other two nodes until one stores it. A client library would
// add its own backoff, and its timeout for a frozen leader.
func (r *scopeRun) storeNewKey(ctx context.Context, down int) error {
	record := tinyBatch(0, 1, 1)
	return r.cluster.at((down + 1) % replicas).ask(func(first *rawclient.Client) error {
		return r.cluster.at((down + 2) % replicas).ask(func(second *rawclient.Client) error {
			return await(ctx, "a new key to be stored", failoverPoll, func() (bool, error) {
				for _, conn := range []*rawclient.Client{first, second} {
					result, err := conn.Produce(rawclient.ProduceVersion, r.topic, 0, record)
					if err != nil {
						return false, err
					}
					if err := kerr.ErrorForCode(result.Code); !kerr.IsRetriable(err) {
						return true, err
					}
				}
				return false, nil
			})
		})
	})
}

// awaitElections waits until the other nodes lead all partitions, each by its own account. It
// returns the last time at which they did not, which errs against the target.
func (r *scopeRun) awaitElections(ctx context.Context, down int) (time.Time, error) {
	incomplete := time.Now()
	err := await(ctx, "the elections", failoverPoll, func() (bool, error) {
		led, asked := 0, time.Now()
		for _, node := range []int{(down + 1) % replicas, (down + 2) % replicas} {
			partitions, err := r.cluster.describe(node)
			if err != nil {
				return false, err
			}
			led += len(slices.DeleteFunc(partitions, func(p partitionInfo) bool { return int(p.Leader) != node+1 }))
		}
		if led < r.cluster.partitions {
			incomplete = asked
		}
		return led >= r.cluster.partitions, nil
	})
	return incomplete, err
}
