package repair

import (
	"context"
	"encoding/binary"
	"errors"
	"io/fs"
	"log/slog"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/cluster/datadir"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// ProbeName is the file in the data directory that the probe overwrites.
	ProbeName = "probe"
	// probeInterval is the time between probes.
	probeInterval = time.Second
	// probeMisses is how many intervals may pass without a successful probe. Intervals are counted,
	// not measured, so that a paused process does not blame its disk.
	probeMisses = 5
)

// ProbeConfig is what a Probe needs. All fields are required.
type ProbeConfig struct {
	FS     vfs.FS
	Dir    string // the data directory
	Logger *slog.Logger
	// OnFull is called when a write finds the disk full, which does not count as a failure.
	OnFull func(error)
	// OnRecovered is called when Failing has become false again.
	OnRecovered func()
}

// Probe notices a hung, failing or full disk on a node whose Raft groups write nothing.
type Probe struct {
	cfg     ProbeConfig
	written uint64       // counts the writes, so that each has a new content
	missed  atomic.Int32 // intervals since the last successful probe
	failing atomic.Bool
}

// NewProbe returns a Probe that reports no failure until Run.
func NewProbe(cfg ProbeConfig) *Probe { return &Probe{cfg: cfg} }

// Failing reports whether the writes hang or fail.
func (p *Probe) Failing() bool { return p.failing.Load() }

// Run writes the probe file and watches the result until ctx ends.
func (p *Probe) Run(ctx context.Context) {
	// A write may hang, so the writes have a goroutine of their own.
	var writer sync.WaitGroup
	writer.Go(func() { workqueue.Repeat(ctx, probeInterval, nil, p.probe) })

	workqueue.Repeat(ctx, probeInterval, nil, p.countInterval)
	writer.Wait()
}

func (p *Probe) probe() {
	switch err := p.write(); {
	case datadir.IsDiskFull(err):
		p.cfg.OnFull(err)
	case err != nil:
		if p.missed.Load() == probeMisses {
			p.cfg.Logger.Error("failed to write the probe file", "error", err)
		}
		return
	}
	p.missed.Store(0)
}

func (p *Probe) countInterval() {
	failing := p.missed.Add(1) > probeMisses
	if p.failing.Swap(failing) == failing {
		return
	}

	if failing {
		p.cfg.Logger.Warn("disk writes hang or fail; avoiding leadership", "timeout", probeMisses*probeInterval)
		return
	}
	p.cfg.Logger.Info("disk writes have recovered; accepting leadership")
	p.cfg.OnRecovered()
}

// write makes a new content of the probe file durable.
func (p *Probe) write() error {
	p.written++
	file, err := openOrCreate(p.cfg.FS, filepath.Join(p.cfg.Dir, ProbeName))
	if err != nil {
		return err
	}

	_, err = file.WriteAt(binary.BigEndian.AppendUint64(nil, p.written), 0)
	if err == nil {
		err = file.SyncData()
	}
	return errors.Join(err, file.Close())
}

func openOrCreate(fsys vfs.FS, name string) (vfs.File, error) {
	file, err := fsys.Open(name)
	if errors.Is(err, fs.ErrNotExist) {
		return fsys.Create(name)
	}
	return file, err
}
