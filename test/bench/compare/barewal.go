//go:build linux

package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// onBareWAL measures a load on a new process of test/bench/barewal.
func (l load) onBareWAL(ctx context.Context, s *session, warmup time.Duration) (_ sample, err error) {
	binary, file := filepath.Join(s.dir, "barewal"), filepath.Join(s.dir, "bare.wal")
	if _, err := os.Stat(binary); err != nil {
		build := exec.CommandContext(ctx, "go", "build", "-o", binary, "github.com/oncemq/oncemq/test/bench/barewal")
		if out, err := build.CombinedOutput(); err != nil {
			return nil, fmt.Errorf("build barewal: %w\n%s", err, out)
		}
		s.syncDisk()
	}
	cmd := exec.CommandContext(ctx, binary, "--file", file, "--partitions", strconv.Itoa(l.partitions))
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	printed, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, cmd.Process.Signal(syscall.SIGTERM), cmd.Wait(), os.RemoveAll(file)) }()
	addr, err := bufio.NewReader(printed).ReadString('\n')
	if err != nil {
		return nil, fmt.Errorf("read the address of barewal: %w", err)
	}
	e := endpoint{addrs: []string{strings.TrimSpace(addr)}, pids: []int{cmd.Process.Pid}}
	return l.produce(ctx, e, "bench", warmup, s.cfg.duration)
}
