//go:build linux

package main

import (
	"bufio"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"time"

	"golang.org/x/sys/unix"

	"github.com/oncemq/oncemq/internal/tools/bench/finetimer"
)

const (
	// bareSyncVariable makes this program the process of a bareSync, and names its file.
	bareSyncVariable = "BENCH_BARE_SYNC_FILE"
	bareSyncInterval = 10 * time.Millisecond
	// slowSync is the latency of a bare sync above which the disk is not calm.
	slowSync = 50 * time.Millisecond
)

// bareSync is a process that overwrites one block durably at a fixed rate. It shows what the disk
// and the CPUs permit any program at that moment.
type bareSync struct {
	cmd    *exec.Cmd
	stderr strings.Builder
	exited chan struct{}

	mu    sync.Mutex
	syncs []timing
}

// startBareSync starts the process on a file in dir. The caller must call stop.
func startBareSync(dir string) (*bareSync, error) {
	program, err := os.Executable()
	if err != nil {
		return nil, err
	}

	b := &bareSync{cmd: exec.Command(program), exited: make(chan struct{})}
	b.cmd.Env = append(os.Environ(), bareSyncVariable+"="+filepath.Join(dir, "bare-sync"))
	b.cmd.Stderr = &b.stderr
	out, err := b.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := b.cmd.Start(); err != nil {
		return nil, err
	}

	go b.collect(bufio.NewReader(out))
	return b, nil
}

func (b *bareSync) collect(out io.Reader) {
	defer close(b.exited)
	for {
		var due, latency, reports int64
		if _, err := fmt.Fscanln(out, &due, &latency, &reports); err != nil {
			_ = b.cmd.Wait() // it ends only by a kill, or with an error on stderr
			return
		}

		b.mu.Lock()
		b.syncs = append(b.syncs, timing{due: time.Unix(0, due), latency: time.Duration(latency), memoryReports: reports})
		b.mu.Unlock()
	}
}

// stop ends the process and returns its syncs.
func (b *bareSync) stop() []timing {
	_ = b.cmd.Process.Kill() // it fails if the process has exited, which awaitCalm reports
	<-b.exited
	return b.syncs
}

// awaitCalm waits until no sync has been slow for a period, and returns the end of that period.
func (b *bareSync) awaitCalm(ctx context.Context, period time.Duration) (until time.Time, err error) {
	began := time.Now()
	err = await(ctx, "the disk to be calm", pollInterval, func() (calm bool, _ error) {
		select {
		case <-b.exited:
			return false, fmt.Errorf("the bare sync has exited: %s", &b.stderr)
		default:
		}

		b.mu.Lock()
		defer b.mu.Unlock()
		until, calm = calmUntil(b.syncs, began, period)
		return calm, nil
	})
	return until, err
}

// calmUntil returns when the latest sync was due, and whether no sync was slow for a whole period
// between began and then. A disk that is always slow counts as calm after 15 periods.
func calmUntil(syncs []timing, began time.Time, period time.Duration) (until time.Time, calm bool) {
	if len(syncs) == 0 {
		return began, false
	}

	since, until := began, syncs[len(syncs)-1].due
	for _, s := range slices.Backward(syncs) {
		if s.latency > slowSync && s.done().After(began) {
			since = s.done()
			break
		}
	}
	return until, until.Sub(since) >= period || until.Sub(began) >= 15*period
}

// becomeBareSync returns at once, unless startBareSync has started this process.
func becomeBareSync() {
	if file := os.Getenv(bareSyncVariable); file != "" {
		fmt.Fprintln(os.Stderr, syncForever(file, os.Stdout))
		os.Exit(1)
	}
}

// syncForever prints when each sync was due and its latency, in nanoseconds, and the number of
// memory reports so far.
func syncForever(name string, out io.Writer) error {
	file, err := os.OpenFile(name, os.O_WRONLY|os.O_CREATE|unix.O_DIRECT|unix.O_DSYNC, 0o600)
	if err != nil {
		return err
	}
	block, err := unix.Mmap(-1, 0, 4<<10, unix.PROT_READ|unix.PROT_WRITE, unix.MAP_ANON|unix.MAP_PRIVATE) // aligned for O_DIRECT
	if err != nil {
		return err
	}
	rand.Read(block) // a virtual disk may skip zeros
	timer, err := finetimer.New(context.Background())
	if err != nil {
		return err
	}

	for due := time.Now(); ; due = due.Add(bareSyncInterval) {
		if err := timer.SleepUntil(due); err != nil {
			return err
		}
		if _, err := file.WriteAt(block, 0); err != nil {
			return err
		}
		latency := time.Since(due)

		reports, err := readMemoryReports()
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintln(out, due.UnixNano(), int64(latency), reports); err != nil {
			return err
		}
	}
}
