package pacing

import (
	"bytes"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/errfs"
	"github.com/oncemq/oncemq/internal/storage/vfs/memfs"
)

// queueDisk is a disk in virtual time that stores nothing. It transfers the bytes of one sync at a
// time, and then adds its latency, in which syncs may overlap.
type queueDisk struct {
	vfs.FS
	mibPerSecond int64

	mu        sync.Mutex
	latency   time.Duration
	busyUntil time.Time
	backlogs  []time.Duration // how long a small sync would have queued, as of the start of each sync
}

type queueFile struct {
	vfs.File
	disk     *queueDisk
	unsynced int64
}

func (d *queueDisk) Create(string) (vfs.File, error) { return &queueFile{disk: d}, nil }

func (f *queueFile) WriteAt(p []byte, _ int64) (int, error) {
	f.unsynced += int64(len(p))
	return len(p), nil
}

func (*queueFile) DropCache(int64, int64) {}

func (f *queueFile) SyncData() error {
	<-time.After(time.Duration(f.unsynced >> 10)) // of simultaneous syncs, the smaller arrives first

	d := f.disk
	d.mu.Lock()
	transfer := time.Duration(f.unsynced) * time.Second / time.Duration(d.mibPerSecond<<20)
	backlog := max(time.Until(d.busyUntil), 0) + transfer
	d.busyUntil = time.Now().Add(backlog)
	d.backlogs = append(d.backlogs, backlog)
	done := time.After(backlog + d.latency)
	d.mu.Unlock()

	f.unsynced = 0
	<-done
	return nil
}

// copyLoad is a number of files that parallel workers write and sync.
type copyLoad struct{ workers, files, fileBytes int }

// run returns how long the load takes.
func (l copyLoad) run(t *testing.T, fsys vfs.FS) time.Duration {
	began := time.Now()
	chunk := make([]byte, min(l.fileBytes, 1<<20))
	var workers sync.WaitGroup
	var started atomic.Int64
	for range l.workers {
		workers.Go(func() {
			for started.Add(1) <= int64(l.files) {
				file, err := fsys.Create("file")
				for at := 0; err == nil && at < l.fileBytes; at += len(chunk) {
					_, err = file.WriteAt(chunk, int64(at))
				}
				if err != nil || file.SyncData() != nil {
					t.Error("a write or sync has failed")
				}
			}
		})
	}
	workers.Wait()
	return time.Since(began)
}

// wantShortQueue checks that a small sync never had to wait for more than one and a half steps.
func (d *queueDisk) wantShortQueue(t *testing.T, backlogs []time.Duration) {
	t.Helper()
	probe := d.latency + ProbeBytes*time.Second/time.Duration(d.mibPerSecond<<20)
	if longest := slices.Max(backlogs); longest > 6*probe {
		t.Errorf("the disk had %v of writes queued, want at most 6 times the %v of a probe", longest, probe)
	}
}

func TestStepperKeepsTheQueueShortAndTheCopyFast(t *testing.T) {
	loads := []copyLoad{{1, 1, 1 << 30}, {8, 8, 256 << 20}, {8, 256, 4 << 20}, {8, 1000, 200 << 10}, {8, 1000, 1 << 10}}
	for _, latency := range []time.Duration{100 * time.Microsecond, time.Millisecond, 20 * time.Millisecond} {
		for _, speed := range []int64{125, 600} {
			for _, load := range loads {
				t.Run(fmt.Sprint(latency, speed, load), func(t *testing.T) {
					synctest.Test(t, func(t *testing.T) {
						disk := &queueDisk{latency: latency, mibPerSecond: speed}
						stepped := load.run(t, NewStepper(disk, time.Now))
						disk.wantShortQueue(t, disk.backlogs)
						if plain := load.run(t, disk); stepped > plain*3/2 {
							t.Errorf("the copy took %v, want at most 1.5 times %v", stepped, plain)
						}
					})
				})
			}
		}
	}
}

func TestStepperFollowsAChangeOfTheLatency(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &queueDisk{mibPerSecond: 600}
		stepper := NewStepper(disk, time.Now)
		load := copyLoad{workers: 1, files: 1, fileBytes: 1 << 30}

		for _, latency := range []time.Duration{time.Millisecond, 20 * time.Millisecond, time.Millisecond} {
			disk.latency = latency
			load.run(t, stepper)

			disk.backlogs = nil
			stepped := load.run(t, stepper)
			disk.wantShortQueue(t, disk.backlogs)
			if plain := load.run(t, disk); stepped > plain*3/2 {
				t.Errorf("latency %v: the copy took %v, want at most 1.5 times %v", latency, stepped, plain)
			}
		}
	})
}

func TestStepperIgnoresDelayedProbes(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		disk := &queueDisk{latency: time.Millisecond, mibPerSecond: 600}
		stepper := NewStepper(disk, time.Now)
		small, large := copyLoad{1, probesKept - 1, ProbeBytes}, copyLoad{1, 1, 64 << 20}
		small.run(t, stepper)

		disk.latency = 50 * time.Millisecond
		small.run(t, stepper)
		disk.latency = time.Millisecond
		large.run(t, stepper)
		disk.wantShortQueue(t, disk.backlogs)
	})
}

// Writes of any size and kind arrive whole, and a power loss takes at most a step of them.
func TestStepperSplitsWritesAtSteps(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 2))
	content := make([]byte, 40*ProbeBytes)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	sizes := []int{0, 1, 1000, ProbeBytes - 1, ProbeBytes, ProbeBytes + 1, 3 * ProbeBytes}

	disk := memfs.New()
	file, err := NewStepper(disk, nil).Create("/file")
	if err = errors.Join(err, disk.SyncDir("/")); err != nil {
		t.Fatal(err)
	}

	for end := 0; end < len(content); {
		start := end
		var bufs [][]byte
		for range 1 + rng.IntN(3) {
			size := min(sizes[rng.IntN(len(sizes))], len(content)-end)
			bufs = append(bufs, content[end:end+size])
			end += size
		}

		given := slices.Clone(bufs)
		if len(bufs) == 1 {
			_, err = file.WriteAt(bufs[0], int64(start))
		} else {
			err = file.WriteVAt(bufs, int64(start))
		}
		if err != nil || !slices.EqualFunc(bufs, given, bytes.Equal) {
			t.Fatalf("the write at %d has changed its buffers or failed: %v", start, err)
		}

		left, _ := disk.CrashClone(0, nil).Open("/file")
		if durable, _ := left.Size(); durable < int64(end-ProbeBytes) {
			t.Fatalf("%d of %d bytes are durable, want all but a step", durable, end)
		}
	}

	written := make([]byte, len(content))
	if _, err := file.ReadAt(written, 0); err != nil || !bytes.Equal(written, content) {
		t.Fatalf("the file differs from what was written, error %v", err)
	}
}

func TestStepperRepeatsTheErrorOfAStep(t *testing.T) {
	stepper := NewStepper(errfs.Wrap(memfs.New(), errfs.On(errfs.OpSyncData, errfs.OnIndex(0, errfs.EIO))), nil)
	failed, _ := stepper.Create("/failed")
	other, _ := stepper.Create("/other")
	if _, err := failed.WriteAt(make([]byte, ProbeBytes+1), 0); !errors.Is(err, syscall.EIO) {
		t.Fatalf("write of two steps: error = %v, want EIO", err)
	}

	for _, file := range []vfs.File{failed, other} {
		_, writeErr := file.WriteAt([]byte{1}, 0)
		for i, err := range []error{writeErr, file.WriteVAt([][]byte{{1}}, 0), file.SyncData()} {
			if !errors.Is(err, syscall.EIO) {
				t.Errorf("later call %d: error = %v, want EIO", i, err)
			}
		}
	}
}
