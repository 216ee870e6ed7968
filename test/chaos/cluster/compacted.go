package main

import (
	"context"
	"errors"
	"fmt"
	"math"
	"path/filepath"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/replication/sections"
	"github.com/oncemq/oncemq/internal/storage/prefix"
	"github.com/oncemq/oncemq/internal/storage/seglog"
	"github.com/oncemq/oncemq/internal/storage/snapshot"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/keymodel"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/chaos/internal/chaos"
	"github.com/oncemq/oncemq/test/internal/rawproducer"
)

const (
	// compactedTopic has one partition, which a keymodel.Model checks in place of a history.
	compactedTopic                     = "cluster-compacted"
	compactedKeys, compactedValueBytes = 500, 200
	compactedInterval                  = 10 * time.Millisecond
	compactedProduceVersion            = 12
)

// compacted is the producer of compactedTopic.
type compacted struct {
	c     *chaosTest
	topic rawclient.Topic
	model keymodel.Model
	// removed is the fewest records that cleaning has removed from any replica at the end.
	removed int
}

func (c *chaosTest) createCompacted(ctx context.Context) (err error) {
	c.compacted = &compacted{c: c, removed: math.MaxInt}
	c.compacted.topic, err = c.createTopic(ctx, 0, compactedTopic, 1, map[string]string{
		"cleanup.policy": "compact", "max.compaction.lag.ms": "1000", "delete.retention.ms": "1000",
	})
	return err
}

// run writes until stop is closed and every replica has its last batch. It tries the nodes in turn.
func (k *compacted) run(ctx context.Context, stop <-chan struct{}) {
	c, rng := k.c, k.c.Rand(2)
	id, _, err := c.requestID(ctx, 0)
	for ; err != nil && ctx.Err() == nil; c.Backoff(ctx) {
		id, _, err = c.requestID(ctx, rng.IntN(c.cfg.nodes))
	}
	next := func() keymodel.Update { return k.model.Next(rng, id, compactedKeys, compactedValueBytes, time.Now()) }
	u, node := next(), -1
	inTurn := func(ctx context.Context) (*rawclient.Client, func(), error) {
		node++
		return c.dial(node % c.cfg.nodes)(ctx)
	}

	c.Reconnect(ctx, inTurn, func(conn *rawclient.Client) error {
		for ; k.store(conn, u); u = next() {
			if !chaos.Rest(ctx, stop, compactedInterval) {
				return nil
			}
		}
		return rawproducer.ErrRetry
	})

	// The replicas are compared after the nodes have stopped, so none may still be catching up. The ISR
	// does not show that, because it allows a lag. A batch that needs all replicas does.
	u = next()
	c.Reconnect(ctx, inTurn, k.requireAllReplicas)
	c.Reconnect(ctx, inTurn, func(conn *rawclient.Client) error {
		if !k.store(conn, u) {
			return rawproducer.ErrRetry
		}
		return nil
	})
}

// requireAllReplicas raises the topic's min.insync.replicas to its replication factor.
func (k *compacted) requireAllReplicas(conn *rawclient.Client) error {
	config := kmsg.IncrementalAlterConfigsRequestResourceConfig{Name: "min.insync.replicas", Value: new(fmt.Sprint(min(3, k.c.cfg.nodes)))}
	err := conn.Send(&kmsg.IncrementalAlterConfigsRequest{Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
		ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: compactedTopic,
		Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{config},
	}}})
	if err != nil {
		return err
	}

	resp, err := conn.Receive()
	if err != nil {
		return err
	}
	return kerr.ErrorForCode(resp.(*kmsg.IncrementalAlterConfigsResponse).Resources[0].ErrorCode)
}

// store sends a batch once, and reports whether it was acknowledged.
func (k *compacted) store(conn *rawclient.Client, u keymodel.Update) bool {
	result, err := conn.Produce(compactedProduceVersion, k.topic, 0, u.Bytes)
	switch {
	case err != nil:
	case result.Code == 0:
		if err := k.model.Acknowledge(u, result.Base); err != nil {
			k.c.Violate("%s: %v", compactedTopic, err)
		}
		return true
	case !k.c.retriable(result.Code):
		k.c.Violate("%s: error code %d for offset %d", compactedTopic, result.Code, u.Base)
	}
	return false
}

// checkReplica checks the final state of each key in the directory of a stopped replica.
func (k *compacted) checkReplica(dir string) error {
	var scan keymodel.Scan
	store, err := openPrefix(dir)
	if err != nil {
		return err
	}
	cleanPoint := store.Manifest().CleanPoint
	err = store.EachBatch(0, cleanPoint, func(_ batch.Header, data []byte) error { return scan.Add(data) })
	unread := eachBatch(dir, func(base batch.Offset, data []byte) {
		if err == nil && base >= cleanPoint {
			err = scan.Add(data)
		}
	})
	_, wrong := k.model.Check(&scan)
	if err := errors.Join(err, unread, wrong); err != nil {
		return err
	}
	if scan.Next != k.model.End() {
		return fmt.Errorf("replica ends at offset %d, want %d", scan.Next, k.model.End())
	}
	k.removed = min(k.removed, scan.Removed())
	return nil
}

// openPrefix opens the compacted prefix in a Raft group's directory for reading.
func openPrefix(dir string) (*prefix.Store, error) {
	fsys := vfs.OSForReading()
	snapshots, err := snapshot.List(fsys, dir)
	if err != nil || len(snapshots) == 0 {
		return nil, fmt.Errorf("no snapshot in %s: %w", dir, err)
	}
	b, err := snapshot.Read(fsys, filepath.Join(dir, fmt.Sprintf("%020d.base", snapshots[0]+1)), sections.Schema)
	if err != nil {
		return nil, err
	}
	return prefix.Open(prefix.Config{FS: fsys, Dir: dir, Identity: seglog.Identity{Cluster: b.Cluster, Group: b.Group}}, nil)
}
