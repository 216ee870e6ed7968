package pacing

import (
	"errors"
	"path/filepath"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/storage/vfs"
)

// BenchmarkSyncBesideSteps shows what the disk permits without a broker. It times small syncs while
// one thread writes or removes 1 GiB, at once or in steps.
func BenchmarkSyncBesideSteps(b *testing.B) {
	const fileBytes = 1 << 30
	for _, c := range []struct {
		name      string
		writeStep int64
		freeSteps bool
	}{
		{name: "at once", writeStep: fileBytes},
		{name: "in steps", writeStep: StepBytes, freeSteps: true},
	} {
		b.Run(c.name, func(b *testing.B) {
			dir := b.TempDir()
			name := filepath.Join(dir, "large")
			pacer := newPacer()
			freer := NewFreer(FreerConfig{FS: vfs.OS(), Pacer: pacer})
			if !c.freeSteps {
				freer.Stop()
			}

			var writing, freeing []time.Duration
			for b.Loop() {
				writing = append(writing, timeSyncs(b, dir, pacer, func() error {
					return writeInSteps(name, fileBytes, c.writeStep)
				})...)
				freeing = append(freeing, timeSyncs(b, dir, pacer, func() error {
					defer freer.Wait()
					return freer.Remove(name)
				})...)
			}

			for work, waits := range map[string][]time.Duration{"write": writing, "free": freeing} {
				slices.Sort(waits)
				for unit, at := range map[string]int{"p90": len(waits) * 9 / 10, "p99": len(waits) * 99 / 100} {
					b.ReportMetric(waits[at].Seconds()*1000, work+"-"+unit+"-ms")
				}
			}
		})
	}
}

func writeInSteps(name string, size, step int64) error {
	file, err := vfs.OS().Create(name)
	if err != nil {
		return err
	}

	chunk := content(StepBytes)
	for at := int64(0); at < size && err == nil; at += StepBytes {
		if _, err = file.WriteAt(chunk, at); err == nil && (at+StepBytes)%step == 0 {
			err = file.SyncData()
		}
	}
	return errors.Join(err, file.Close())
}

// timeSyncs overwrites a block every 2 ms during work. It returns the time from when each write was
// due until it was durable, so that a stall shows in every write that it delays.
func timeSyncs(b *testing.B, dir string, pacer *Pacer, work func() error) (waits []time.Duration) {
	block := vfs.AlignedBuffer(vfs.DirectAlignment)
	file, err := vfs.CreateDurable(vfs.OS(), dir, filepath.Join(dir, "block"), block)
	if err != nil {
		b.Fatal(err)
	}
	defer file.Close()
	file.BypassCache()

	done := make(chan struct{})
	var syncing sync.WaitGroup
	syncing.Go(func() {
		for due := time.Now(); ; {
			select {
			case <-done:
				return
			case <-time.After(time.Until(due)):
			}

			began := pacer.Now()
			if err := vfs.WriteSynced(file, block, 0); err != nil {
				b.Error(err)
			}
			pacer.ObserveSync(began)
			for now := time.Now(); !due.After(now); due = due.Add(2 * ms) {
				waits = append(waits, now.Sub(due))
			}
		}
	})

	err = work()
	close(done)
	syncing.Wait()
	if err != nil {
		b.Fatal(err)
	}
	return waits
}
