package faultdisk

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"sync"
	"time"
)

const (
	// callTimeout limits the wait for a process that is starting, busy or frozen.
	callTimeout = 20 * time.Second
	// callBackoff is the wait before calling again a process that does not listen.
	callBackoff = 10 * time.Millisecond
)

// ErrNotRunning is returned for a call that needs a running process.
var ErrNotRunning = errors.New("process is not running")

// Remote controls the disk of one data directory, across the processes that use it in turn. Changes
// made while none runs apply to the next. Calls to a frozen process fail after 20 s. It is safe for
// concurrent use.
type Remote struct {
	client http.Client

	mu     sync.Mutex
	setup  setup
	lastID RuleID
	exited <-chan struct{} // of the latest process; nil before the first
}

// NewRemote returns a Remote without faults for the data directory dir. Its processes listen on
// control, a loopback HOST:PORT.
func NewRemote(dir, control string) *Remote {
	return &Remote{
		client: http.Client{Timeout: callTimeout, Transport: &http.Transport{DisableKeepAlives: true}},
		setup:  setup{Dir: dir, Control: control, Faults: faults{Rules: make(map[RuleID]Rule)}},
	}
}

// Setup calls start with the value of Variable for a new process. start returns a channel that is
// closed when that process has exited.
func (r *Remote) Setup(start func(value string) (exited <-chan struct{}, err error)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	value, err := json.Marshal(r.setup)
	if err != nil {
		return fmt.Errorf("encode disk faults: %w", err)
	}
	r.exited, err = start(string(value))
	return err
}

// Add adds a rule.
func (r *Remote) Add(rule Rule) (id RuleID, err error) {
	if _, err := regexp.Compile(rule.Path); err != nil {
		return 0, fmt.Errorf("invalid path pattern: %w", err)
	}
	err = r.change(func(f *faults) {
		r.lastID++
		id, f.Rules[r.lastID] = r.lastID, rule
	})
	return id, err
}

// Remove removes a rule, if it exists.
func (r *Remote) Remove(id RuleID) error {
	return r.change(func(f *faults) { delete(f.Rules, id) })
}

// KeepInPageCache makes writes and syncs succeed without waiting for the real disk, which other
// programs may stall for seconds. Rules still apply, and the data survives the end of a process.
// Call it before the process starts.
func (r *Remote) KeepInPageCache() error {
	return r.change(func(f *faults) { f.CacheOnly = true })
}

// AllowPowerCuts makes the disk remember how to undo the writes that are not fsynced. Call it before
// the process starts.
func (r *Remote) AllowPowerCuts() error {
	return r.change(func(f *faults) { f.Volatile = true })
}

// CutPower makes all further writes and syncs of the running process hang. The caller then kills it,
// and the next process finds every write undone that was not fsynced. Names and file sizes keep their
// latest state. The disk needs AllowPowerCuts.
func (r *Remote) CutPower() error {
	r.mu.Lock()
	defer r.mu.Unlock()
	f := &r.setup.Faults
	if !f.Volatile {
		return errors.New("cut power: the disk does not allow it")
	}

	f.Cut = true
	_, err := r.call()
	f.Cut = false
	return err
}

// SetCapacity sets the size of the disk in bytes; 0 removes the limit. A write that does not fit
// writes what fits and fails with ENOSPC.
func (r *Remote) SetCapacity(bytes int64) error {
	return r.change(func(f *faults) { f.Capacity = bytes })
}

// Fill occupies the disk, as another program would, so that free bytes are left. Space that the
// process frees afterward is available to it. The disk needs a capacity and a running process.
func (r *Remote) Fill(free int64) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	f := &r.setup.Faults
	if f.Capacity == 0 {
		return errors.New("fill disk: it has no capacity")
	}
	stats, err := r.call()
	if err != nil {
		return err
	}
	f.Occupied = max(f.Capacity-stats.UsedBytes-free, 0)
	_, err = r.call()
	return err
}

// Free undoes Fill.
func (r *Remote) Free() error {
	return r.change(func(f *faults) { f.Occupied = 0 })
}

// Stats returns the statistics of the running process, or ErrNotRunning.
func (r *Remote) Stats() (Stats, error) {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.call()
}

func (r *Remote) change(edit func(*faults)) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	edit(&r.setup.Faults)
	if _, err := r.call(); !errors.Is(err, ErrNotRunning) {
		return err
	}
	return nil
}

// call sends the faults to the process, and waits for one that is starting. r.mu must be held.
func (r *Remote) call() (Stats, error) {
	if r.exited == nil {
		return Stats{}, ErrNotRunning
	}
	for deadline := time.Now().Add(callTimeout); ; {
		stats, err := r.post()
		if err == nil {
			return stats, nil
		}
		select {
		case <-r.exited:
			return Stats{}, ErrNotRunning
		case <-time.After(callBackoff):
		}
		if time.Now().After(deadline) {
			return Stats{}, fmt.Errorf("set disk faults: %w", err)
		}
	}
}

func (r *Remote) post() (stats Stats, err error) {
	body, err := json.Marshal(r.setup.Faults)
	if err != nil {
		return stats, err
	}
	resp, err := r.client.Post("http://"+r.setup.Control, "application/json", bytes.NewReader(body))
	if err != nil {
		return stats, err
	}
	defer resp.Body.Close()
	if resp.StatusCode != http.StatusOK {
		text, _ := io.ReadAll(resp.Body)
		return stats, fmt.Errorf("%s: %s", resp.Status, text)
	}
	err = json.NewDecoder(resp.Body).Decode(&stats)
	return stats, err
}
