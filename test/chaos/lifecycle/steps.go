package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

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
	select {
	case <-time.After(c.cfg.baseline):
	case <-ctx.Done():
	}
	return "no operation", ctx.Err()
}

// newSetting is a command that needs cluster version 4.
var newSetting = []string{"topic", "alter", topic, "--config", "producer.sequence.reuse=reject"}

func (c *lifecycle) upgrade(ctx context.Context) (string, error) {
	// The release must have written producer state and commits for this build to read.
	if err := c.awaitGroups(ctx); err != nil {
		return "", err
	}
	for _, binary := range c.binaries[1:] {
		if err := c.rollingRestart(ctx, binary); err != nil {
			return "", err
		}
	}
	version := c.cfg.from.clusterVersion
	switch err := c.admin(ctx, nil, newSetting...); {
	case version >= int16(metadata.Version4):
		if err != nil {
			return "", err
		}
	case err == nil || !strings.Contains(err.Error(), "oncemq cluster finalize"):
		return "", errors.Join(fmt.Errorf("%v at cluster version %d: want the advice to finalize", newSetting, version), err)
	}
	return fmt.Sprint("all nodes run this build, at cluster version ", version), c.checkVersion(ctx, version)
}

func (c *lifecycle) finalize(ctx context.Context) (string, error) {
	if err := c.admin(ctx, nil, "cluster", "finalize", "--yes"); err != nil {
		return "", err
	}
	if c.keys != nil { // they must also race under the new version
		if err := c.keys.awaitMore(ctx); err != nil {
			return "", err
		}
	}
	return fmt.Sprint("cluster version ", metadata.VersionMax), c.checkVersion(ctx, int16(metadata.VersionMax))
}

// checkVersion checks the cluster version, and that all nodes support the newest one.
func (c *lifecycle) checkVersion(ctx context.Context, want int16) error {
	s, err := c.settled(ctx)
	if err != nil {
		return err
	}
	old := func(n adminapi.Node) bool { return n.VersionMax == nil || *n.VersionMax < int16(metadata.VersionMax) }
	if s.Version != want || len(s.Nodes) != founders || slices.ContainsFunc(s.Nodes, old) {
		return fmt.Errorf("want cluster version %d and %d upgraded nodes, got %+v", want, founders, s)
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
	err := c.await(ctx, func() error {
		s, err := c.settled(ctx)
		if err != nil {
			return err
		}
		replicas = nil
		for _, n := range s.Nodes {
			replicas = append(replicas, n.Replicas)
		}
		if len(replicas) != restoredNode || slices.Max(replicas)-slices.Min(replicas) > 2 {
			select { // polling with processes would disturb the measurement
			case <-time.After(time.Second):
			case <-ctx.Done():
			}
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
		if err := c.admin(ctx, nil, "node", "decommission", fmt.Sprint(node+1), "--yes"); err != nil {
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
