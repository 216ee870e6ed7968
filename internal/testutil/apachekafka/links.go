package apachekafka

import (
	"errors"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// Links controls all traffic between nodes: replication and other inter-broker requests, and the
// controller connections, which also carry broker heartbeats. Each operation applies to both. A
// node's connections to itself are never affected.
type Links struct {
	replication, controllers *brokerproc.Links
}

func newLinks(replication, controllers []string, pids func() []int) (*Links, error) {
	r, err := brokerproc.NewLinks(replication, pids)
	if err != nil {
		return nil, err
	}
	c, err := brokerproc.NewLinks(controllers, pids)
	if err != nil {
		return nil, errors.Join(err, r.Close())
	}
	return &Links{replication: r, controllers: c}, nil
}

func (l *Links) both(do func(*brokerproc.Links)) {
	do(l.replication)
	do(l.controllers)
}

// Set applies a condition to the links from one node to another.
func (l *Links) Set(from, to int, c brokerproc.Condition) {
	l.both(func(one *brokerproc.Links) { one.Set(from, to, c) })
}

// Isolate partitions a node from all others, in both directions.
func (l *Links) Isolate(node int) { l.both(func(one *brokerproc.Links) { one.Isolate(node) }) }

// Slow applies a condition to all links to a node.
func (l *Links) Slow(node int, c brokerproc.Condition) {
	l.both(func(one *brokerproc.Links) { one.Slow(node, c) })
}

// Heal restores all links from and to a node.
func (l *Links) Heal(node int) { l.both(func(one *brokerproc.Links) { one.Heal(node) }) }

// Reset closes all connections from and to a node. Data in flight is lost.
func (l *Links) Reset(node int) { l.both(func(one *brokerproc.Links) { one.Reset(node) }) }

// Traffic returns the totals of the links from one node to another.
func (l *Links) Traffic(from, to int) brokerproc.Traffic {
	r, c := l.replication.Traffic(from, to), l.controllers.Traffic(from, to)
	return brokerproc.Traffic{Bytes: r.Bytes + c.Bytes, Stalls: r.Stalls + c.Stalls}
}

// Close closes all connections and stops listening.
func (l *Links) Close() error { return errors.Join(l.replication.Close(), l.controllers.Close()) }
