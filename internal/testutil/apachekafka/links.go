package apachekafka

import (
	"errors"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// Links are all ways between the nodes: of the replicas and what brokers ask each other, and of the controllers, which the
// brokers' heartbeats take as well. What is done to the way between two nodes is done to both. What a node says to itself is
// never touched.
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

// Set puts the ways from one node to another into a condition.
func (l *Links) Set(from, to int, c brokerproc.Condition) {
	l.both(func(one *brokerproc.Links) { one.Set(from, to, c) })
}

// Isolate cuts a node off from all others, in both directions.
func (l *Links) Isolate(node int) { l.both(func(one *brokerproc.Links) { one.Isolate(node) }) }

// Slow puts all ways to a node into a condition.
func (l *Links) Slow(node int, c brokerproc.Condition) {
	l.both(func(one *brokerproc.Links) { one.Slow(node, c) })
}

// Heal makes all ways from and to a node good ones.
func (l *Links) Heal(node int) { l.both(func(one *brokerproc.Links) { one.Heal(node) }) }

// Reset ends all connections from and to a node. What is under way is lost.
func (l *Links) Reset(node int) { l.both(func(one *brokerproc.Links) { one.Reset(node) }) }

// Close ends all connections and stops listening.
func (l *Links) Close() error { return errors.Join(l.replication.Close(), l.controllers.Close()) }
