package main

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"hash/crc32"
	"io/fs"
	"os"
	"path/filepath"
	"slices"

	"github.com/oncemq/oncemq/internal/kafka/batch"
)

// compareReplicas checks that no data directory is corrupt and that all replicas of a partition
// hold the same batches. The nodes must be stopped. It returns the total number of batches,
// counting one replica per partition, and whether all replicas are there and equal.
func (c *chaosTest) compareReplicas(ctx context.Context) (batches int, equal bool, err error) {
	type held struct {
		node int
		log  []storedBatch
	}
	replicas := make(map[string][]held)
	// The replicas of these topics delete segments independently, so each is checked by itself.
	checks := map[string]func(dir string) error{compactedTopic: c.compacted.checkReplica}
	for _, k := range c.keyed {
		checks[k.name] = k.checkReplica
	}
	for node := range c.nodes.Nodes() {
		dir := c.brokers.Config(node).Data
		found, err := c.CheckData(ctx, dir)
		if err != nil {
			c.Violate("node %d: %v", node+1, err)
			continue
		}
		for _, p := range found {
			log, err := readReplica(filepath.Join(dir, p.Directory))
			if err != nil {
				return 0, false, fmt.Errorf("node %d: %w", node+1, err)
			}
			name := fmt.Sprintf("%s/%d", p.Topic, p.Partition)
			replicas[name] = append(replicas[name], held{node, log})
			if check := checks[p.Topic]; check != nil {
				if err := check(filepath.Join(dir, p.Directory)); err != nil {
					c.Violate("%s on node %d: %v", name, node+1, err)
				}
			}
		}
	}
	for topic := range checks {
		if got, want := len(replicas[topic+"/0"]), min(3, c.cfg.nodes); got != want {
			c.Violate("%s has %d replicas on disk, want %d", topic, got, want)
		}
	}
	equal = true
	for _, p := range c.Partitions {
		all := replicas[p.String()]
		if want := min(3, c.cfg.nodes); len(all) != want {
			equal = false
			c.Violate("%v has %d replicas on disk, want %d", p, len(all), want)
		}
		for _, other := range all {
			if problem := difference(all[0].log, other.log); problem != "" {
				equal = false
				c.Violate("%v: the replicas of nodes %d and %d differ: %s", p, all[0].node+1, other.node+1, problem)
			}
		}
		if len(all) > 0 {
			batches += len(all[0].log)
		}
	}
	return batches, equal, nil
}

// storedBatch is one batch of a replica's log.
type storedBatch struct {
	base batch.Offset
	size int
	sum  uint32 // CRC of the whole batch
}

// difference describes the first difference between two logs, or returns "".
func difference(a, b []storedBatch) string {
	for i := range min(len(a), len(b)) {
		if a[i] != b[i] {
			return fmt.Sprintf("batch %d is %+v versus %+v", i, a[i], b[i])
		}
	}
	if len(a) != len(b) {
		return fmt.Sprintf("%d batches versus %d", len(a), len(b))
	}
	return ""
}

// Layout of a log entry, which is a batch or a frame.
const (
	entryLength = 8  // offset of the 4-byte length of the body
	entryBody   = 12 // offset of the body
	entryHead   = 61 // size of a batch header
)

var castagnoli = crc32.MakeTable(crc32.Castagnoli)

// readReplica describes the batches in all segments of a Raft group's directory.
func readReplica(dir string) (log []storedBatch, _ error) {
	err := eachBatch(dir, func(base batch.Offset, data []byte) {
		log = append(log, storedBatch{base: base, size: len(data), sum: crc32.Checksum(data, castagnoli)})
	})
	return log, err
}

// eachBatch visits the batches in all segments of a Raft group's directory, independently of the
// broker's code.
func eachBatch(dir string, visit func(base batch.Offset, data []byte)) error {
	names, err := fs.Glob(os.DirFS(dir), "*.log")
	if err != nil {
		return fmt.Errorf("list %s: %w", dir, err)
	}
	slices.Sort(names) // by their first Raft index
	for _, name := range names {
		segment, err := os.ReadFile(filepath.Join(dir, name))
		if err != nil {
			return fmt.Errorf("read segment: %w", err)
		}
		if err := readSegment(segment, visit); err != nil {
			return fmt.Errorf("read %s: %w", filepath.Join(dir, name), err)
		}
	}
	return nil
}

func readSegment(segment []byte, visit func(base batch.Offset, data []byte)) error {
	for at := 0; at+entryBody <= len(segment); {
		rest := segment[at:]
		size := entryBody + int(binary.BigEndian.Uint32(rest[entryLength:]))
		if size == entryBody && len(bytes.Trim(rest, "\x00")) == 0 {
			return nil
		}
		if size > len(rest) || size < 40 {
			return fmt.Errorf("byte %d: entry of %d bytes with %d remaining", at, size, len(rest))
		}
		if base := int64(binary.BigEndian.Uint64(rest)); base >= 0 {
			// a frame starts with a negative number
			if size < entryHead {
				return fmt.Errorf("byte %d: batch of only %d bytes", at, size)
			}
			visit(batch.Offset(base), rest[:size])
		}
		at += size
	}
	return nil
}
