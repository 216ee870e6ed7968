package raftlog

import "sync/atomic"

// Ticks is a duration in calls of Flushers.Tick, which are 100 ms apart. A paused process misses
// its ticks, so it does not blame its disk for the pause.
type Ticks int64

// sampleLifetime is how long finished flushes describe a disk that has been idle since.
const sampleLifetime Ticks = 100

// Delay describes how long the writes of one Raft group take.
type Delay struct {
	// Waited is how long the group has had unfinished writes without finishing one. It includes the
	// time in the flushers' queue, which grows with the load on a healthy disk.
	Waited Ticks
	// Blocked is the part of Waited for which the disk is to blame: the duration of the group's own
	// flush, or of one flush on this node if that is longer.
	Blocked Ticks
	// Expected is a pessimistic estimate of one flush or vote on this node, without queueing. It is
	// at least Blocked.
	Expected Ticks
}

// diskMeter measures how long a node's disk takes for one flush. It is written under Flushers.mu
// and read without a lock. Its times count from 1, and 0 means none.
type diskMeter struct {
	now atomic.Int64
	// stalled is how long there have been unfinished writes, and no flush of any group has ended.
	stalled atomic.Int64
	// shorter and longer are the durations of the last two flushes. One slow file changes only
	// longer.
	shorter, longer atomic.Int64
	votingSince     atomic.Int64 // start of the running write of votes
	framingSince    atomic.Int64 // start of the oldest WAL frame in flight

	latest, latestAt Ticks // duration and end of the last flush
	unfinished       int   // writers whose state is unfinished
}

// since returns the age of a time, or 0 if there is none.
func (m *diskMeter) since(start *atomic.Int64) Ticks {
	at := start.Load()
	if at == 0 {
		return 0
	}
	return Ticks(m.now.Load() - at)
}

// record adds the duration of a flush that has synced.
func (m *diskMeter) record(took Ticks) {
	m.shorter.Store(int64(min(took, m.latest)))
	m.longer.Store(int64(max(took, m.latest)))
	m.latest, m.latestAt = took, Ticks(m.now.Load())
}

// Tick advances the clock by which the disk is measured. The node calls it every 100 ms, before it
// ticks its replicas.
func (f *Flushers) Tick() {
	f.mu.Lock()
	defer f.mu.Unlock()
	m := &f.meter
	now := Ticks(m.now.Add(1))
	f.expireTurns(now)

	if m.unfinished > 0 {
		m.stalled.Add(1)
		return
	}
	m.stalled.Store(0)
	if now-m.latestAt >= sampleLifetime {
		m.latest = 0
		m.record(0)
	}
}

// ExpectedDelay is Delay.Expected for a Raft group without unfinished writes.
func (f *Flushers) ExpectedDelay() Ticks {
	m := &f.meter
	return max(Ticks(max(m.stalled.Load(), m.longer.Load())), m.since(&m.votingSince))
}

// Delay returns the current delay of the writer. It takes no lock and is safe for concurrent use.
func (w *Writer) Delay() Delay {
	m := &w.flushers.meter
	waited := m.since(&w.waitingSince)
	perFlush := max(Ticks(max(m.stalled.Load(), m.shorter.Load())), m.since(&m.framingSince))
	blocked := max(m.since(&w.flushingSince), min(waited, perFlush))
	return Delay{Waited: waited, Blocked: blocked, Expected: max(blocked, w.flushers.ExpectedDelay())}
}

// restartMeasurement measures the rest of a flush as a new one. A roll has up to five syncs, whose
// sum would make the disk look stalled next to an equally slow one that only appends.
func (w *Writer) restartMeasurement() {
	f := w.flushers
	f.mu.Lock()
	defer f.mu.Unlock()
	f.meter.stalled.Store(0)
	w.flushingSince.Store(f.meter.now.Load())
}

// measureFlush records that a flush of w has succeeded. took excludes its waits for a flusher and
// for the start of a WAL frame, which grow with the load. The caller must hold f.mu.
func (f *Flushers) measureFlush(w *Writer, took Ticks, synced bool) {
	m := &f.meter
	if synced {
		m.record(max(took, min(m.since(&w.waitingSince), Ticks(m.stalled.Load()))))
	}
	m.stalled.Store(0)
	w.waitingSince.Store(m.now.Load())
}
