package main

import (
	"context"
	"syscall"
	"time"

	"github.com/oncemq/oncemq/internal/testutil/apachekafka"
	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

// system is the cluster under test. Nodes are numbered from 0.
type system interface {
	Nodes() int
	Addr(node int) string // HOST:PORT for clients
	Addrs() []string
	Data(node int) string // directory
	Node(node int) process
	// Start starts a stopped node.
	Start(node int) error
	// AwaitReady waits until all nodes are ready and returns the longest startup time.
	AwaitReady(ctx context.Context) (time.Duration, error)
	// CleanExitStatus returns the exit status after a graceful shutdown.
	CleanExitStatus() int
	// Close kills all running nodes.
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

// links controls the network between the nodes.
type links interface {
	Set(from, to int, c brokerproc.Condition)
	Isolate(node int)
	Slow(node int, c brokerproc.Condition)
	Heal(node int)
	Reset(node int)
	Traffic(from, to int) brokerproc.Traffic
}

// oncemq is an OnceMQ cluster.
type oncemq struct{ *brokerproc.Cluster }

// Node implements system.
func (o oncemq) Node(i int) process { return o.Cluster.Node(i) }

// Data implements system.
func (o oncemq) Data(i int) string { return o.Config(i).Data }

// CleanExitStatus implements system.
func (o oncemq) CleanExitStatus() int { return 0 }

// kafkaNodes is an Apache Kafka cluster.
type kafkaNodes struct{ *apachekafka.Cluster }

// Node implements system.
func (k kafkaNodes) Node(i int) process { return k.Cluster.Node(i) }

// CleanExitStatus implements system.
func (k kafkaNodes) CleanExitStatus() int { return apachekafka.TerminatedStatus }
