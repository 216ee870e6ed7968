//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"regexp"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
	"github.com/oncemq/oncemq/internal/testutil/faultdisk"
)

// walBytes is the default of wal.bytes.
const walBytes = 256 << 20

// emptyStart measures the time from exec to readiness on an empty directory, and the memory of the
// node once it has been idle for a while.
func (s *session) emptyStart(ctx context.Context, v values) error {
	const starts = 5
	return s.alternate(ctx, v, contender{oncemq, func() (sample, error) {
		var times []float64
		var memory int64
		for i := range starts {
			err := s.withNodes(ctx, clusterOf(1), func(n *nodes) (err error) {
				if times = append(times, millis(n.startup)); i < starts-1 {
					return nil
				}
				if err := pause(ctx, s.cfg.duration/2); err != nil {
					return err
				}
				memory, _, err = n.Node(0).Memory()
				return err
			})
			if err != nil {
				return nil, err
			}
		}
		return sample{readyTime: median(times), resident: mebibytes(memory)}, nil
	}})
}

// restart measures the time from exec to readiness after kill -9 with a full WAL, and checks that
// every acknowledged record is there.
func (s *session) restart(ctx context.Context, v values) error {
	return s.alternate(ctx, v, s.onNewNodes(ctx, oncemq, brokerproc.ClusterConfig{Nodes: 1, DiskFaults: true}, func(n *nodes) (sample, error) {
		// Fewer partitions would each get so much that they sync their segments anyway.
		log := &sender{partitions: 500, producers: 500, value: make([]byte, 4*recordBytes)}
		defer log.close()
		if err := log.open(ctx, n.endpoint(), "bench"); err != nil {
			return nil, err
		}
		if err := errors.Join(fillWAL(ctx, n, log), n.Node(0).Kill()); err != nil {
			return nil, err
		}
		size, _, err := directorySize(filepath.Join(n.Config(0).Data, "wal"))
		if err != nil {
			return nil, err
		}
		if size < walBytes*9/10 {
			return nil, fmt.Errorf("the WAL took no more writes at %d of %d bytes", size, walBytes)
		}
		cfg := n.Config(0)
		cfg.Binary = s.cfg.binary // without the faults
		b, err := brokerproc.Start(cfg)
		if err != nil {
			return nil, err
		}
		starting, cancel := context.WithTimeout(ctx, waitTimeout)
		defer cancel()
		took, err := b.AwaitReady(starting)
		if err == nil {
			err = n.endpoint().ask(log.checkStored)
		}
		return sample{readyTime: millis(took), walSize: mebibytes(size)}, errors.Join(err, b.Kill())
	}))
}

// fillWAL sends batches until the WAL takes no more. Checkpoints would keep it almost empty, so
// the first one is made to hang, in the sync of a partition that gets one record.
func fillWAL(ctx context.Context, n *nodes, log *sender) error {
	// A step is 20 MiB. The limit is several times walBytes.
	const step, maxSteps = 5000, 50
	pinned := &sender{partitions: 1, producers: 1, value: []byte("pinned")}
	defer pinned.close()
	if err := pinned.open(ctx, n.endpoint(), "pinned"); err != nil {
		return err
	}
	groups, err := os.ReadDir(filepath.Join(n.Config(0).Data, "groups"))
	if err != nil {
		return err
	}
	newest := groups[len(groups)-1].Name() // the IDs of Raft groups ascend
	disk := n.Disks[0]
	walWrites := func(sender *sender, count int) (int64, error) {
		hits, _, err := withRules(disk, []faultdisk.Rule{{Ops: []faultdisk.Op{faultdisk.Write}, Path: faultdisk.WALFiles}},
			func() error { return sender.send(ctx, count, sender.partitions) })
		if err != nil {
			return 0, err
		}
		return hits[0], nil
	}
	// The WAL's files are prepared on demand, so the pinned record must not be the first.
	if writes, err := walWrites(log, step); err != nil || writes == 0 {
		return errors.Join(errors.New("fill the WAL: the broker did not write to it"), err)
	}
	if err := errors.Join(n.endpoint().settle(ctx), pinned.send(ctx, 2, 1)); err != nil {
		return err
	}
	_, err = disk.Add(faultdisk.Rule{Ops: []faultdisk.Op{faultdisk.Sync}, Path: `^groups/` + regexp.QuoteMeta(newest) + `/.*\.log$`, Hang: true})
	if err != nil {
		return err
	}
	for range maxSteps {
		if writes, err := walWrites(log, step); err != nil || writes == 0 {
			return err
		}
	}
	return fmt.Errorf("fill the WAL: it still takes writes after %d batches", log.sent)
}

func directorySize(dir string) (bytes int64, files int, err error) {
	entries, err := os.ReadDir(dir)
	if err != nil {
		return 0, 0, err
	}
	for _, entry := range entries {
		info, err := entry.Info()
		if err != nil {
			return 0, 0, err
		}
		bytes += info.Size()
	}
	return bytes, len(entries), nil
}
