package node

import (
	"encoding/binary"
	"errors"
	"path/filepath"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
)

const (
	// probeName is the file in the data directory that the probe overwrites.
	probeName = "probe"
	// probeInterval is the time between probes.
	probeInterval = time.Second
	// probeMisses is how many intervals may pass without a successful probe. Intervals are counted,
	// not measured, so that a paused process does not blame its disk.
	probeMisses = 5
)

// diskProbe notices a hung, failing or full disk on a node whose Raft groups write nothing.
type diskProbe struct {
	missed  atomic.Int32 // intervals since the last successful probe
	failing atomic.Bool
}

// startProbe writes the probe file and watches the result until the node is closed.
func (r *repairer) startProbe() {
	n := r.node
	p := &r.probe
	var written uint64
	n.tasks.Go(func() {
		workqueue.Repeat(n.running, probeInterval, nil, func() {
			written++
			switch err := r.writeProbe(written); {
			case datadir.IsDiskFull(err):
				n.space.ReportFull(err)
			case err != nil:
				if p.missed.Load() == probeMisses {
					n.env.Logger.Error("failed to write the probe file", "error", err)
				}
				return
			}
			p.missed.Store(0)
		})
	})
	n.tasks.Go(func() {
		workqueue.Repeat(n.running, probeInterval, nil, func() {
			switch failing := p.missed.Add(1) > probeMisses; {
			case p.failing.Swap(failing) == failing:
			case failing:
				n.env.Logger.Warn("disk writes hang or fail; avoiding leadership", "timeout", probeMisses*probeInterval)
			default:
				n.env.Logger.Info("disk writes have recovered; accepting leadership")
				n.announceStatus()
			}
		})
	})
}

// writeProbe makes a new content of the probe file durable.
func (r *repairer) writeProbe(count uint64) error {
	file, err := openOrCreate(r.node.env.FS, filepath.Join(r.node.cfg.Dir, probeName))
	if err != nil {
		return err
	}
	if _, err = file.WriteAt(binary.BigEndian.AppendUint64(nil, count), 0); err == nil {
		err = file.SyncData()
	}
	return errors.Join(err, file.Close())
}
