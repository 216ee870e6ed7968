package errfs

import (
	"fmt"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"
)

// Fault makes the operations that it selects crawl, hang or fail. It can be encoded as JSON.
type Fault struct {
	Kinds []Kind // empty: all kinds
	Path  string // selects the paths that contain this text

	Delay time.Duration // added to each operation
	Hang  bool          // each operation waits for as long as the fault is set
	Errno syscall.Errno // returned after the wait; 0: the operation then runs
}

func (f Fault) selects(op Op) bool {
	return (len(f.Kinds) == 0 || slices.Contains(f.Kinds, op.Kind)) && strings.Contains(op.Path, f.Path)
}

// String describes the fault in one line.
func (f Fault) String() string {
	text := "all operations"
	if len(f.Kinds) > 0 {
		text = fmt.Sprint(f.Kinds)
	}
	if f.Path != "" {
		text += fmt.Sprintf(" on %q", f.Path)
	}
	if f.Hang {
		text += ": hang"
	} else if f.Delay > 0 {
		text += ": take " + f.Delay.String()
	}
	if f.Errno != 0 {
		text += ": " + failure{f.Errno}.String()
	}
	return text
}

// Faults is an Injector whose faults can change while it is in use. Operations wait concurrently,
// in real time or in the virtual time of a testing/synctest bubble. The zero value has no faults.
type Faults struct {
	mu       sync.Mutex
	faults   []Fault
	replaced chan struct{} // closed by the next Set
	hits     int
}

// Set replaces the faults; none heals the disk. The first fault that selects an operation applies.
// Waiting operations start again under the new faults.
func (f *Faults) Set(faults ...Fault) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.replaced != nil {
		close(f.replaced)
	}
	f.faults, f.replaced = slices.Clone(faults), make(chan struct{})
}

// Hits returns how often a fault has applied to an operation.
func (f *Faults) Hits() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.hits
}

// Inject implements Injector.
func (f *Faults) Inject(op Op) error {
	for {
		fault, replaced := f.find(op)
		if fault.Hang {
			<-replaced
			continue
		}
		if fault.Delay > 0 {
			select {
			case <-time.After(fault.Delay): //nolint:forbidigo // a slow disk takes time
			case <-replaced:
				continue
			}
		}
		if fault.Errno != 0 {
			return fault.Errno
		}
		return nil
	}
}

// find returns the fault that applies to op, or the zero Fault.
func (f *Faults) find(op Op) (fault Fault, replaced <-chan struct{}) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, fault := range f.faults {
		if fault.selects(op) {
			f.hits++
			return fault, f.replaced
		}
	}
	return Fault{}, nil
}

// String implements Injector.
func (f *Faults) String() string {
	f.mu.Lock()
	defer f.mu.Unlock()
	return fmt.Sprint("faults", f.faults)
}
