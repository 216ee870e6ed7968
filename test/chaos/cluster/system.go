package main

import (
	"context"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// system is what the faults happen to: several nodes, counted from 0.
type system interface {
	Nodes() int
	Addr(node int) string // HOST:PORT for clients
	Addrs() []string
	Data(node int) string // directory
	Node(node int) process
	// Start starts a node that has ended.
	Start(node int) error
	// AwaitReady waits until all nodes serve and returns how long after its start the last one did.
	AwaitReady(ctx context.Context) (time.Duration, error)
	// GoodEnd is the exit status after SIGTERM.
	CleanExitStatus() int
	// Close kills all nodes that still run.
	Close() error
}

// process is one run of a node.
type process interface {
	Signal(sig syscall.Signal) error
	Pause() error
	Resume() error
	Kill() error
	Terminate(ctx context.Context) (status int, err error)
	Output() string
}

// links are the ways between the nodes.
type links interface {
	Set(from, to int, c brokerproc.Condition)
	Isolate(node int)
	Slow(node int, c brokerproc.Condition)
	Heal(node int)
	Reset(node int)
}

// oncemq are nodes of the binary.
type oncemq struct{ *brokerproc.Cluster }

// Node implements system.
func (o oncemq) Node(i int) process { return o.Cluster.Node(i) }

// Data implements system.
func (o oncemq) Data(i int) string { return o.Config(i).Data }

// GoodEnd implements system.
func (o oncemq) CleanExitStatus() int { return 0 }

// kafkaNodes are nodes of Apache Kafka.
type kafkaNodes struct{ *apachekafka.Cluster }

// Node implements system.
func (k kafkaNodes) Node(i int) process { return k.Cluster.Node(i) }

// GoodEnd implements system.
func (k kafkaNodes) CleanExitStatus() int { return apachekafka.TerminatedStatus }
