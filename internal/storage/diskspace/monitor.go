package diskspace

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"math"
	"path/filepath"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/base/iolock"
	"github.com/oncemq/oncemq/internal/base/workqueue"
	"github.com/oncemq/oncemq/internal/storage/vfs"
)

const (
	// The polling intervals. fastInterval applies when less than fastMargin bytes are free above
	// the low-water mark and the reserve, so that no disk can use up the low-water mark between
	// two checks.
	slowInterval, fastInterval = time.Second, 100 * time.Millisecond
	fastMargin                 = 1 << 30
	// MinFullDuration is how long the disk counts as full after a write failed for lack of space.
	// An exceeded quota does not show in the free space, so only another write can tell whether it
	// still applies.
	MinFullDuration = 5 * time.Second

	// The default low-water mark and reserve, capped at the disk size divided by the divisor.
	lowWaterDefault, lowWaterDivisor = 256 << 20, 20
	reserveDefault, reserveDivisor   = 64 << 20, 50

	// ReserveFile is the name of the reserve in Config.Dir.
	ReserveFile = "reserve"
)

// Config configures a Monitor. All fields except the sizes are required. The callbacks are called
// by New and then by Run, never concurrently.
type Config struct {
	FS     vfs.FS
	Dir    string
	Now    func() time.Time
	Logger *slog.Logger

	// LowWaterBytes is the free space below which the disk counts as full. 0 means 256 MiB or 5% of
	// the disk, whichever is less.
	LowWaterBytes int64
	// ReserveBytes is the size of the reserve. 0 means 64 MiB or 2% of the disk, whichever is less.
	ReserveBytes int64

	Parked      func() int // returns the number of writers that wait for space
	Retry       func()     // makes the parked writers try again
	OnFull      func()     // called when the disk has become full
	OnRecovered func()     // called when the disk is no longer full
}

// Monitor watches the free space of one directory's file system. It is safe for concurrent use.
type Monitor struct {
	cfg Config // check fills in the default sizes
	// configuredMark is the original Config.LowWaterBytes, which any goroutine may read.
	configuredMark int64

	writeFailed      chan struct{} // capacity 1: a write failed for lack of space
	full             atomic.Bool
	outOfInodes      atomic.Bool
	reserveEnabled   atomic.Bool
	allowance        allowance
	writing          atomic.Int64 // bytes between BeginWrite and EndWrite
	spent, spendable atomic.Int64 // bytes of Spend since the last check, and their limit
	margin, copyRoom atomic.Int64 // the copy margin, and the free bytes above it at the last check

	mu       iolock.Mutex // guards the reserve file: Run and startup both release it
	reserved bool         // the reserve file is fully allocated

	trendMu     sync.Mutex
	trend       trend
	nextWarning time.Duration // the trend's age from which Forecast may log again

	// Owned by Run, and by New before that.
	fullUntil          time.Time // the disk counts as full at least until then
	reserveUnsupported bool      // the file system cannot preallocate
	belowFloor         bool      // the measured free space is at or below the free space floor
	loggedFull         bool      // the state of full that was last logged
	loggedParked       bool      // parked writers were logged
	// parked writers were just retried; the next check shows the result
	justRetried     bool
	loggedStatError bool // a failure to read the free space was logged
}

// New returns a Monitor that has measured the free space once.
func New(cfg Config) *Monitor {
	m := &Monitor{cfg: cfg, configuredMark: cfg.LowWaterBytes, writeFailed: make(chan struct{}, 1)}
	m.check()
	return m
}

// EnableReserve lets Run allocate the reserve. Call it once the directory is known to be in a
// format that this version can use.
func (m *Monitor) EnableReserve() { m.reserveEnabled.Store(true) }

// Full reports whether new batches must be rejected. It does not block.
func (m *Monitor) Full() bool { return m.full.Load() }

// ReportFull records that a write failed for lack of space. It does not block.
func (m *Monitor) ReportFull(error) {
	m.full.Store(true)
	m.allowance.exhaust()
	workqueue.Signal(m.writeFailed)
}

// Run polls the free space and retries parked writers until ctx ends. Call it once.
func (m *Monitor) Run(ctx context.Context) {
	timer := time.NewTimer(0) //nolint:forbidigo // Run is the shell that polls the disk
	defer timer.Stop()
	for {
		select {
		case <-ctx.Done():
			return
		case <-m.writeFailed:
			m.fullUntil = m.cfg.Now().Add(MinFullDuration)
			if m.ReleaseReserve() {
				m.cfg.Logger.Warn("disk full; released the reserve", "dir", m.cfg.Dir, "bytes", m.cfg.ReserveBytes)
				m.justRetried = true
				m.cfg.Retry()
			}
			// Without a reserve no space was freed, so parked writers wait for the timer.
		case <-timer.C:
			if m.cfg.Parked() > 0 {
				m.justRetried = true
				m.cfg.Retry() // even without free space: a quota does not show in it
			}
		}
		timer.Reset(m.check())
		m.justRetried = false
	}
}

// check measures the free space, updates the state and returns the delay until the next check.
func (m *Monitor) check() time.Duration {
	free, total, err := m.cfg.FS.Space(m.cfg.Dir)
	if err != nil {
		if !m.loggedStatError {
			m.cfg.Logger.Error("failed to read free disk space", "dir", m.cfg.Dir, "error", err)
		}
		m.loggedStatError = true
		m.allowance.unknown()
		m.renewSpending(math.MaxInt64)
		m.updateMargin(unknownRoom, 0)
		return slowInterval
	}
	m.loggedStatError = false
	if m.cfg.LowWaterBytes == 0 {
		m.cfg.LowWaterBytes = defaultLowWater(total)
	}
	if m.cfg.ReserveBytes == 0 {
		m.cfg.ReserveBytes = min(reserveDefault, total/reserveDivisor)
	}
	m.renewSpending(free - m.cfg.LowWaterBytes)
	m.updateMargin(free-m.cfg.LowWaterBytes, total)
	m.updateState(free, total)
	hasRoom := !m.full.Load() && !m.OutOfInodes() && free-m.cfg.ReserveBytes >= m.resumeThreshold()
	if m.reserveEnabled.Load() && !m.reserveUnsupported && hasRoom {
		m.ensureReserve()
	}
	if free < m.cfg.LowWaterBytes+m.cfg.ReserveBytes+fastMargin {
		return fastInterval
	}
	return slowInterval
}

func defaultLowWater(total int64) int64 { return min(lowWaterDefault, total/lowWaterDivisor) }

// resumeThreshold is the free space at which batches are accepted again. The 10% above the
// low-water mark prevents flapping.
func (m *Monitor) resumeThreshold() int64 { return m.cfg.LowWaterBytes + m.cfg.LowWaterBytes/10 }

func (m *Monitor) updateState(free, total int64) {
	parked := m.cfg.Parked()
	failing := parked > 0 || m.cfg.Now().Before(m.fullUntil)
	m.updateInodes(failing)

	if waiting := parked > 0 || m.loggedParked && m.justRetried; waiting != m.loggedParked {
		m.loggedParked = waiting
		if waiting {
			m.cfg.Logger.Error("disk full; accepted writes are waiting for free space, no data is lost",
				"dir", m.cfg.Dir, "free", free, "out_of_inodes", m.OutOfInodes(), "partitions", parked)
		} else {
			m.cfg.Logger.Info("pending writes completed after disk was full", "dir", m.cfg.Dir, "free", free)
		}
	}
	was := m.full.Load()
	full := failing || free < m.cfg.LowWaterBytes || was && free < m.resumeThreshold()
	m.full.Store(full)
	m.updateFloor(free, total, failing)
	if full == m.loggedFull {
		return
	}
	m.loggedFull = full
	switch {
	case full && m.OutOfInodes() && free >= m.cfg.LowWaterBytes:
		m.cfg.Logger.Warn("out of inodes; rejecting new batches", "dir", m.cfg.Dir, "advice", InodeAdvice)
		m.cfg.OnFull()
	case full:
		m.cfg.Logger.Warn("disk space low; rejecting new batches",
			"dir", m.cfg.Dir, "free", free, "low_water", m.cfg.LowWaterBytes)
		m.cfg.OnFull()
	default:
		m.cfg.Logger.Info("disk space recovered; accepting batches",
			"dir", m.cfg.Dir, "free", free, "low_water", m.cfg.LowWaterBytes)
		m.cfg.OnRecovered()
	}
}

func (m *Monitor) reservePath() string { return filepath.Join(m.cfg.Dir, ReserveFile) }

// ensureReserve allocates the reserve file. A file left by an earlier run, complete or not, is
// resized and allocated.
func (m *Monitor) ensureReserve() {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.reserved {
		return
	}
	err := m.createReserve()
	if err == nil {
		m.reserved = true
		return
	}
	m.removeReserve() // it may be partly allocated
	m.reserveUnsupported = errors.Is(err, errors.ErrUnsupported)
	if m.reserveUnsupported {
		m.cfg.Logger.Warn("no disk reserve: file system does not support preallocation", "error", err)
		return
	}
	m.cfg.Logger.Warn("failed to allocate disk reserve; retrying", "error", err)
	m.updateInodes(vfs.IsDiskFull(err))
}

func (m *Monitor) createReserve() error {
	file, err := m.cfg.FS.Create(m.reservePath())
	if errors.Is(err, fs.ErrExist) {
		file, err = m.cfg.FS.Open(m.reservePath())
	}
	if err != nil {
		return fmt.Errorf("create disk reserve: %w", err)
	}
	if err := errors.Join(file.Truncate(m.cfg.ReserveBytes), file.Allocate(m.cfg.ReserveBytes), file.Close()); err != nil {
		return fmt.Errorf("allocate %d bytes for disk reserve: %w", m.cfg.ReserveBytes, err)
	}
	return nil
}

// ReleaseReserve removes the reserve file and reports whether there was one.
func (m *Monitor) ReleaseReserve() bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.removeReserve()
}

func (m *Monitor) removeReserve() bool {
	m.reserved = false
	err := m.cfg.FS.Remove(m.reservePath())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		m.cfg.Logger.Warn("failed to release disk reserve", "file", m.reservePath(), "error", err)
	}
	return err == nil
}
