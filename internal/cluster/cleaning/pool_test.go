package cleaning

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/replication/partition"
	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// poolFixture is a pool whose passes only take time.
type poolFixture struct {
	pool
	t      *testing.T
	values atomic.Pointer[settings.Values]
	log    logtest.Buffer

	record             sync.Mutex
	order              []string // of the passes' starts
	memory, memoryPeak int64
}

func newPoolFixture(t *testing.T) *poolFixture {
	f := &poolFixture{t: t}
	f.values.Store(new(settings.Defaults()))
	f.Init(f.values.Load)
	t.Cleanup(f.Close)
	return f
}

func (f *poolFixture) set(name, value string) {
	f.values.Store(new(f.values.Load().With(map[string]string{name: value})))
	f.SettingsChanged()
}

// expect lets time pass, and checks which passes have started since the last call.
func (f *poolFixture) expect(after time.Duration, want ...string) {
	f.t.Helper()
	advance(after)
	if got := f.started(); !slices.Equal(got, want) {
		f.t.Fatalf("passes = %v, want %v", got, want)
	}
}

func (f *poolFixture) started() (order []string) {
	f.record.Lock()
	defer f.record.Unlock()
	order, f.order = f.order, nil
	return order
}

type fakeCleanable struct {
	f      *poolFixture
	name   string
	status partition.Cleaning
	passes atomic.Int64 // still due
	takes  time.Duration
	err    error
}

// due adds a replica with pending bytes beside a prefix of 100.
func (f *poolFixture) due(name string, pending int64, takes time.Duration, change func(*fakeCleanable)) {
	c := &fakeCleanable{f: f, name: name, status: partition.Cleaning{PendingBytes: pending, PrefixBytes: 100}, takes: takes}
	if c.passes.Store(1); change != nil {
		change(c)
	}
	f.Add(c)
	synctest.Wait()
}

func readersWait(c *fakeCleanable) { c.status.ReadersWait = true }

func (c *fakeCleanable) Logger() *slog.Logger { return c.f.log.Logger() }

func (c *fakeCleanable) State() partition.Cleaning {
	s := c.status
	s.Due = c.passes.Load() > 0
	return s
}

func (c *fakeCleanable) Clean(ctx context.Context, mapBytes int64) error {
	f := c.f
	f.record.Lock()
	f.order, f.memory, f.memoryPeak = append(f.order, c.name), f.memory+mapBytes, max(f.memoryPeak, f.memory+mapBytes)
	f.record.Unlock()
	select {
	case <-ctx.Done():
	case <-time.After(c.takes):
	}
	f.record.Lock()
	defer f.record.Unlock()
	if f.memory -= mapBytes; c.err == nil {
		c.passes.Add(-1)
	}
	return c.err
}

func TestCleanerServesReadersAndThenTheDirtiestInRounds(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newPoolFixture(t)
		f.due("first", 1, time.Second, nil)
		f.due("cleanest", 10, time.Second, nil)
		f.due("dirtiest", 1000, time.Second, func(c *fakeCleanable) { c.passes.Store(3) })
		f.due("dirty", 100, time.Second, nil)
		f.expect(1500*time.Millisecond, "first", "dirtiest")
		f.due("readers", 1, time.Second, readersWait)
		f.expect(time.Minute, "readers", "dirty", "cleanest", "dirtiest", "dirtiest")
		f.done.Wait() // no goroutine is left
		f.due("later", 1, time.Second, nil)
		f.expect(0, "later")
	})
}

func TestLongPassesStarveNoSmallPartition(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newPoolFixture(t)
		f.set("log.cleaner.threads", "2")
		for i := range 3 {
			f.due(fmt.Sprint("huge", i), 1<<40, time.Hour, nil)
		}
		f.due("small", 1000, time.Second, nil)
		f.due("medium", 1<<35, time.Second, nil)
		f.expect(overtakeAfter-1, "huge0", "huge1")
		f.expect(time.Minute, "medium", "small")
		f.due("huge with readers", 1<<40, time.Hour, readersWait)
		f.due("small", 1000, time.Second, nil)
		f.expect(time.Minute, "huge with readers")
		f.Close() // cancels the passes
		if limit := f.values.Load().CleanerMapBytes; f.memory != 0 || f.memoryPeak != limit || f.log.String() != "" {
			t.Errorf("maps of %d bytes are left; their peak was %d, want %d; log: %s", f.memory, f.memoryPeak, limit, &f.log)
		}
	})
}

func TestFailedPassesBackOff(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		f := newPoolFixture(t)
		for name, err := range map[string]error{"broken": errors.New("broken"), "full": vfs.ErrDiskFull} {
			f.due(name, 1000, 0, func(c *fakeCleanable) { c.err = err })
		}
		f.due("healthy", 1, 0, nil)
		advance(time.Hour)
		passes := map[string]int{}
		for _, name := range f.started() {
			passes[name]++
		}
		// broken: after 0, 15, 45, 105, 225, 465 and 945 s, and then every 10 minutes
		if passes["broken"] != 11 || passes["full"] != 241 || passes["healthy"] != 1 || f.log.Count("error=broken") != 11 {
			t.Errorf("passes in an hour: %v, with %d warnings", passes, f.log.Count("error=broken"))
		}
	})
}

func TestPausedCleanerServesOnlyReaders(t *testing.T) {
	for name, values := range map[string][2]string{"log.cleaner.threads": {"0", "1"}, "log.cleaner.enable": {"false", "true"}} {
		synctest.Test(t, func(t *testing.T) {
			f := newPoolFixture(t)
			f.set(name, values[0])
			f.due("dirty", 1000, time.Second, nil)
			f.due("readers", 1, time.Second, readersWait)
			f.expect(time.Hour, "readers")
			f.set(name, values[1])
			f.expect(0, "dirty")
		})
	}
}

// advance lets virtual time pass and waits until all goroutines are idle.
func advance(d time.Duration) {
	<-time.After(d)
	synctest.Wait()
}
