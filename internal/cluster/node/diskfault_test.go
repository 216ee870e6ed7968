//go:build integration

package node_test

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/cluster/node"
	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/replication/raftgroup"
	"github.com/oncemq/oncemq/internal/security"
	"github.com/oncemq/oncemq/internal/storage/diskspace"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
	"github.com/oncemq/oncemq/internal/testutil/nodetest"
)

// loggedInjector logs injected errors. It skips the disk monitor's operations, whose timing would
// shift the indexes of all others.
type loggedInjector struct {
	errfs.Injector
	log *slog.Logger
}

func (c loggedInjector) Inject(op errfs.Op) error {
	if op.Kind == errfs.OpSpace || strings.HasSuffix(op.Path, diskspace.ReserveFile) {
		return nil
	}
	err := c.Injector.Inject(op)
	if err != nil {
		c.log.Info("injected", "error", err, "op", op.Kind, "file", op.Path, "at", op.Off)
	}
	return err
}

// faults are the errors injected into each operation. Operations other than writes fail completely.
var faults = []errfs.Injector{errfs.ShortWrite(1, syscall.EIO), errfs.ShortWrite(50, syscall.ENOSPC), errfs.ENOSPC}

// Each disk operation fails once while a node starts, creates, fills, deletes and recreates a topic
// with several segments, and stops. The node either continues or reports a fatal error. Everything
// acknowledged survives, and the next start succeeds.
func TestDiskErrorDuringTopicLifecycle(t *testing.T) {
	t.Parallel()
	for _, fault := range faults {
		for at := rand.IntN(*nodetest.Stride); ; at += *nodetest.Stride {
			index := errfs.OnIndex(at, fault)
			synctest.Test(t, func(t *testing.T) { runLifecycleWithFault(t, index) })
			if t.Failed() {
				t.Fatalf("operation %d: %s", at, fault)
			}
			if !index.Reached() {
				if at < 200 {
					t.Fatalf("the script has only %d operations", at)
				}
				break
			}
		}
	}
}

// Each disk operation of a start fails once, after a kill that left new segments and an unfinished
// deletion. The start succeeds or returns an error, and the next start succeeds.
func TestDiskErrorDuringStart(t *testing.T) {
	t.Parallel()
	var killed *memfs.FS
	before := topicHistory{batchesPerTopic: 10}
	synctest.Test(t, func(t *testing.T) {
		mem := memfs.New()
		removing := make(chan struct{})
		stuck := errfs.Wrap(mem, nodetest.OnOp(func(op errfs.Op) {
			if op.Kind == errfs.OpRemove && strings.HasSuffix(op.Path, ".log") {
				<-removing
			}
		}))
		n := nodetest.OpenWith(t, stuck, nodetest.SmallSegments())
		if before.run(t, n, new(atomic.Bool)); t.Failed() {
			t.Fatal("the script failed without a fault")
		}
		killed = mem.KillClone()
		close(removing)
		nodetest.Close(t, n)
	})
	for _, fault := range faults {
		for at := rand.IntN(*nodetest.Stride); ; at += *nodetest.Stride {
			index := errfs.OnIndex(at, fault)
			synctest.Test(t, func(t *testing.T) {
				acked := before
				mem := killed.KillClone()
				acked.runWithFault(t, mem, index, func(n *nodetest.Node, ended *atomic.Bool) {
					topic, _ := n.Topics().ByName("topic")
					if acked.produce(t, n, topic, 2*acked.batchesPerTopic, ended) {
						acked.batches++
					}
				})
			})
			if t.Failed() {
				t.Fatalf("operation %d: %s", at, fault)
			}
			if !index.Reached() {
				if at < 50 {
					t.Fatalf("a start has only %d operations", at)
				}
				break
			}
		}
	}
}

// runLifecycleWithFault runs the script until it or the node ends, and checks a restart.
func runLifecycleWithFault(t *testing.T, index *errfs.Index) {
	acked := topicHistory{batchesPerTopic: 10}
	acked.runWithFault(t, memfs.New(), index, func(n *nodetest.Node, ended *atomic.Bool) { acked.run(t, n, ended) })
}

// runWithFault runs script on a node whose disk fails once, and then checks a restart.
func (l *topicHistory) runWithFault(t *testing.T, mem *memfs.FS, index *errfs.Index, script func(*nodetest.Node, *atomic.Bool)) {
	var logs logtest.Buffer
	defer func() {
		if t.Failed() {
			t.Log(logs.String())
		}
	}()
	e := nodetest.Env(t, errfs.Wrap(mem, loggedInjector{index, logs.Logger()}), 1)
	e.Logger = logs.Logger()
	var ended atomic.Bool
	e.Fatal = func(err error) {
		ended.Store(true)
		e.Logger.Error("fatal", "error", err)
	}
	n, err := nodetest.TryOpen(t.Context(), e, nodetest.SmallSegments())
	if err == nil {
		script(n, &ended)
		err = n.Close()
	}
	if err != nil && !index.Reached() {
		t.Errorf("error without an injected fault: %v", err)
	}
	l.check(t, mem.KillClone(), "after the error") // as if the process had exited at once
}

// run creates, fills and deletes a topic, and creates and fills it again. It retries failed steps
// until the node reports a fatal error.
func (l *topicHistory) run(t *testing.T, n *nodetest.Node, ended *atomic.Bool) {
	id, err := n.ProducerIDFor(t.Context(), security.Anonymous)
	if err != nil {
		t.Fatal(err)
	}
	l.id = id
	for round := range batch.Sequence(2) {
		topic := l.create(t, n, ended)
		if topic == nil {
			return
		}
		l.created++
		for i := range l.batchesPerTopic {
			if !l.produce(t, n, topic, l.batchesPerTopic*round+i, ended) {
				return
			}
			l.batches++
		}
		if round == 0 {
			l.deletionsStarted++
			l.batches = 0
			if !l.delete(t, n, topic, ended) {
				return
			}
			l.deletions++
		}
	}
}

// retryUntil retries a step for up to a minute. It returns false if the node reported a fatal error
// or the partition is offline after a read error.
func retryUntil(t *testing.T, ended *atomic.Bool, step func() error) bool {
	t.Helper()
	var err error
	for range 60 {
		if err = step(); err == nil {
			synctest.Wait() // for background work
			return true
		}
		if nodetest.Advance(time.Second); ended.Load() || errors.Is(err, raftgroup.ErrOffline) && errors.Is(err, syscall.EIO) {
			return false
		}
	}
	t.Errorf("still failing after a minute: %v", err)
	return false
}

func (l *topicHistory) create(t *testing.T, n *nodetest.Node, ended *atomic.Bool) (topic *metadata.Topic) {
	retryUntil(t, ended, func() (err error) {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		topic, err = n.CreateTopic(ctx, node.NewTopic{Name: "topic", Partitions: 2, Replication: -1}, false)
		if errors.Is(err, metadata.ErrTopicExists) {
			topic, _ = n.Topics().ByName("topic")
			return nil
		}
		return err
	})
	return topic
}

func (l *topicHistory) produce(t *testing.T, n *nodetest.Node, topic *metadata.Topic, i batch.Sequence, ended *atomic.Bool) bool {
	return retryUntil(t, ended, func() error {
		p, ok := n.Partition(topic.ID, 0)
		if !ok {
			return errors.New("no partition")
		}
		d := make(nodetest.Acks, 1)
		if err := p.Submit(nodetest.Submission(t, l.id, i, d)); err != nil {
			return err
		}
		select {
		case a := <-d:
			if want := batch.Offset(i - l.batchesPerTopic*batch.Sequence(l.deletions)); a.Err == nil && a.Base != want {
				t.Errorf("batch %d acknowledged with wrong offset %d", i, a.Base)
			}
			if errors.Is(a.Err, partition.ErrRejected) {
				t.Errorf("batch %d rejected: %+v", i, a.Decision)
			}
			return a.Err
		case <-time.After(time.Second):
			return fmt.Errorf("batch %d: no response", i)
		}
	})
}

func (l *topicHistory) delete(t *testing.T, n *nodetest.Node, topic *metadata.Topic, ended *atomic.Bool) bool {
	return retryUntil(t, ended, func() error {
		ctx, cancel := context.WithTimeout(t.Context(), 5*time.Second)
		defer cancel()
		err := n.DeleteTopic(ctx, topic)
		if errors.Is(err, metadata.ErrUnknownTopic) {
			return nil
		}
		return err
	})
}
