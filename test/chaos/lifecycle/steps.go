package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/cluster/metadata"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// step is one operation on the cluster. take returns a description of the effect that it checked.
type step struct {
	name  string
	moves bool // whether it moves or rebuilds replicas
	take  func(*lifecycle, context.Context) (string, error)
}

var steps = []step{
	{"upgrade", false, (*lifecycle).upgrade},
	{"rollback", false, (*lifecycle).rollBack},
	{"finalize", false, (*lifecycle).finalize},
	{"replace", true, (*lifecycle).replaceDisks},
	{"grow", true, (*lifecycle).grow},
	{"decommission", true, (*lifecycle).decommission},
	{"corrupt", false, (*lifecycle).corrupt},
	{"backup", false, (*lifecycle).backUp},
}

// exitRejected is the exit code of a node that is no longer part of its cluster.
const exitRejected = 5

// idle lets the clients run without any operation.
func (c *lifecycle) idle(ctx context.Context) (string, error) {
	return "no operation", c.Wait(ctx, c.cfg.baseline)
}

// releaseVersion is the cluster version of a cluster that the last release has created.
const releaseVersion = metadata.Version5

func (c *lifecycle) upgrade(ctx context.Context) (string, error) {
	if err := c.rollTo(ctx, c.Binary); err != nil {
		return "", err
	}

	// The settings of the release can change before the finalization.
	if err := c.admin(ctx, "topic", "alter", topic, "--config", "producer.sequence.reuse=reject"); err != nil {
		return "", err
	}
	return fmt.Sprint("all nodes run this build, at cluster version ", releaseVersion), c.checkVersion(ctx, releaseVersion, metadata.VersionMax)
}

// rollBack ends with this build again, which the later steps need.
func (c *lifecycle) rollBack(ctx context.Context) (string, error) {
	if err := c.rollTo(ctx, c.founding); err != nil {
		return "", err
	}
	if err := c.checkVersion(ctx, releaseVersion, releaseVersion); err != nil {
		return "", err
	}
	if err := c.rollTo(ctx, c.Binary); err != nil {
		return "", err
	}
	return "all nodes have run the release, and run this build again", c.checkVersion(ctx, releaseVersion, metadata.VersionMax)
}

// rollTo changes the binary of all nodes, once the present one has written producer state and commits
// for the other to read.
func (c *lifecycle) rollTo(ctx context.Context, binary string) error {
	if err := c.awaitGroups(ctx); err != nil {
		return err
	}
	return c.rollingRestart(ctx, binary)
}

func (c *lifecycle) finalize(ctx context.Context) (string, error) {
	if err := c.admin(ctx, "cluster", "finalize", "--yes"); err != nil {
		return "", err
	}
	if err := c.keys.awaitMore(ctx); err != nil { // they must also race under the new version
		return "", err
	}
	return fmt.Sprint("cluster version ", metadata.VersionMax), c.checkVersion(ctx, metadata.VersionMax, metadata.VersionMax)
}

// checkVersion checks the cluster version, and the newest one that each node supports.
func (c *lifecycle) checkVersion(ctx context.Context, want, supported metadata.Version) error {
	s, err := c.settled(ctx)
	if err != nil {
		return err
	}
	other := func(n adminapi.Node) bool { return n.VersionMax == nil || *n.VersionMax != int16(supported) }
	if s.Version != int16(want) || len(s.Nodes) != founders || slices.ContainsFunc(s.Nodes, other) {
		return fmt.Errorf("want cluster version %d and %d nodes that support %d, got %+v", want, founders, supported, s)
	}
	return nil
}

// replaceDisks trusts /readyz alone, as the runbook does. At its end no byte of the original disks
// is left.
func (c *lifecycle) replaceDisks(ctx context.Context) (string, error) {
	var took []time.Duration
	for node := range founders {
		data := c.nodes.Config(node).Data
		c.release(node)
		if err := errors.Join(c.nodes.Node(node).Kill(), os.RemoveAll(data), c.start(node, c.Binary)); err != nil {
			return "", err
		}
		ready, err := c.nodes.Node(node).AwaitReady(ctx)
		if err != nil {
			return "", fmt.Errorf("node %d: %w", node+1, err)
		}
		if size := logBytes(data); size < int64(c.cfg.preloadMiB)<<20 {
			return "", fmt.Errorf("node %d is ready with %d bytes of logs, want at least %d MiB", node+1, size, c.cfg.preloadMiB)
		}
		took = append(took, ready.Round(100*time.Millisecond))
	}
	_, err := c.settled(ctx)
	return fmt.Sprintf("the empty disks were ready, and had the logs, after %v", took), err
}

// segments returns the segment files of the Raft groups whose directories match a pattern.
func segments(data, pattern string) []string {
	names, _ := filepath.Glob(filepath.Join(data, "groups", pattern, "*.log")) // the pattern is valid
	return names
}

func logBytes(data string) (size int64) {
	for _, name := range segments(data, "*") {
		if info, err := os.Stat(name); err == nil {
			size += info.Size()
		}
	}
	return size
}

// grow gives no command: the cluster balances by itself after a join.
func (c *lifecycle) grow(ctx context.Context) (string, error) {
	for node := founders; node < restoredNode; node++ {
		if err := c.start(node, c.Binary); err != nil {
			return "", err
		}
	}
	if err := c.awaitReady(ctx, c.members...); err != nil {
		return "", err
	}
	var replicas []int
	err := c.Await(ctx, "the balance", func(ctx context.Context) error {
		s, err := c.settled(ctx)
		if err != nil {
			return err
		}
		replicas = nil
		for _, n := range s.Nodes {
			replicas = append(replicas, n.Replicas)
		}
		if len(replicas) != restoredNode || slices.Max(replicas)-slices.Min(replicas) > 2 {
			delay.Sleep(ctx, time.Second) // polling with processes would disturb the measurement
			return fmt.Errorf("replicas per node are %v, want %d nodes with about the same", replicas, restoredNode)
		}
		return nil
	})
	return fmt.Sprintf("replicas per node: %v", replicas), err
}

func (c *lifecycle) decommission(ctx context.Context) (string, error) {
	leaving := []int{0, 1}
	for _, node := range leaving {
		c.release(node)
		if err := c.admin(ctx, "node", "decommission", fmt.Sprint(node+1), "--yes"); err != nil {
			return "", err
		}
	}
	for _, node := range leaving {
		if code, err := c.nodes.Node(node).Wait(ctx); err != nil || code != exitRejected {
			return "", errors.Join(fmt.Errorf("node %d: exit code %d, want %d", node+1, code, exitRejected), err)
		}
	}
	s, err := c.settled(ctx)
	if err != nil {
		return "", err
	}
	for _, node := range leaving {
		if n := c.statusOf(s, node); n.State != adminapi.NodeRemoved || n.Replicas != 0 {
			return "", fmt.Errorf("node %d has exited, but is %+v", node+1, n)
		}
	}
	for _, node := range c.members {
		n := c.statusOf(s, node)
		votes := func(m adminapi.QuorumMember) bool { return m.Node == n.ID && m.Voter }
		if n.Replicas != s.PartitionCount || !slices.ContainsFunc(s.Quorum.Members, votes) {
			return "", fmt.Errorf("node %d lacks a replica or a metadata vote: %+v", n.ID, s)
		}
	}
	return fmt.Sprintf("nodes 1 and 2 have exited; the others have %d replicas and a metadata vote each", s.PartitionCount), nil
}
