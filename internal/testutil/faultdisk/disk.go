package faultdisk

import (
	"errors"
	"fmt"
	"maps"
	"path/filepath"
	"regexp"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
)

// disk is the real file system with faults. It is safe for concurrent use.
type disk struct {
	dir   string
	meter *meter
	power *power

	mu    sync.Mutex
	rules []*activeRule // in the order of their IDs; replaced, never modified
}

// activeRule is a Rule in effect.
type activeRule struct {
	Rule
	id     RuleID
	path   *regexp.Regexp
	hits   atomic.Int64
	held   atomic.Int64 // nanoseconds
	effect errfs.Faults // empty once the rule is removed
}

// newDisk returns a disk without faults for the data directory dir, which need not exist.
func newDisk(dir string) (*disk, error) {
	if err := applyLosses(dir); err != nil {
		return nil, err
	}
	m, err := newMeter(dir)
	if err != nil {
		return nil, err
	}
	return &disk{dir: dir, meter: m, power: newPower(m)}, nil
}

func (d *disk) fs() vfs.FS { return errfs.Wrap(d.power, d) }

// set replaces the faults. A rule that stays keeps its hits and the operations that it holds.
func (d *disk) set(f faults) error {
	d.mu.Lock()
	defer d.mu.Unlock()
	var rules []*activeRule
	for _, id := range slices.Sorted(maps.Keys(f.Rules)) {
		if i := slices.IndexFunc(d.rules, func(r *activeRule) bool { return r.id == id }); i >= 0 {
			rules = append(rules, d.rules[i])
			continue
		}
		path, err := regexp.Compile(f.Rules[id].Path)
		if err != nil {
			return fmt.Errorf("invalid path pattern: %w", err)
		}
		r := &activeRule{Rule: f.Rules[id], id: id, path: path}
		r.effect.Set(errfs.Fault{Delay: r.Delay, Hang: r.Hang, Errno: r.Err})
		rules = append(rules, r)
	}
	for _, r := range d.rules {
		if !slices.Contains(rules, r) {
			r.effect.Set()
		}
	}
	d.rules = rules
	d.meter.limit(f.Capacity, f.Occupied)
	d.meter.cacheOnly.Store(f.CacheOnly)
	d.power.volatile.Store(f.Volatile)
	if f.Cut {
		return recordLosses(d.dir, d.power.cut()...)
	}
	return nil
}

func (d *disk) current() []*activeRule {
	d.mu.Lock()
	defer d.mu.Unlock()
	return d.rules
}

func (d *disk) stats() Stats {
	s := d.meter.stats()
	s.Hits, s.Held = make(map[RuleID]int64), make(map[RuleID]time.Duration)
	for _, r := range d.current() {
		s.Hits[r.id], s.Held[r.id] = r.hits.Load(), time.Duration(r.held.Load())
	}
	return s
}

// Inject implements errfs.Injector.
func (d *disk) Inject(op errfs.Op) error {
	for _, r := range d.current() {
		if !r.matches(op, d.dir) || !r.take() {
			continue
		}
		started := time.Now()
		err := r.effect.Inject(op)
		r.held.Add(int64(time.Since(started)))
		if err != nil && r.LoseWrites && op.Kind == Sync {
			err = errors.Join(err, recordLosses(d.dir, d.meter.unsynced(op.Path)))
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// String implements errfs.Injector.
func (d *disk) String() string { return fmt.Sprintf("faultdisk(%q)", d.dir) }

func (r *activeRule) matches(op errfs.Op, dir string) bool {
	if len(r.Ops) > 0 && !slices.Contains(r.Ops, op.Kind) {
		return false
	}
	relative, err := filepath.Rel(dir, op.Path)
	return err == nil && r.path.MatchString(relative)
}

// take counts a hit, or returns false if the rule has had its Times.
func (r *activeRule) take() bool {
	for {
		hits := r.hits.Load()
		if r.Times > 0 && hits == r.Times {
			return false
		}
		if r.hits.CompareAndSwap(hits, hits+1) {
			return true
		}
	}
}
