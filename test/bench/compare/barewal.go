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
)

// withBareWAL calls measure with count new processes of test/bench/barewal, of which one leads.
func (s *session) withBareWAL(ctx context.Context, count, partitions int, measure func(endpoint) (sample, error)) (_ sample, err error) {
	binary, err := s.buildReference(ctx, "barewal")
	if err != nil {
		return nil, err
	}

	var all endpoint
	for i := range count {
		file := filepath.Join(s.dir, fmt.Sprintf("bare-%d.wal", i))
		cmd := exec.CommandContext(ctx, binary, "--file", file, "--partitions", strconv.Itoa(partitions))
		if i < count-1 {
			cmd.Args = append(cmd.Args, "--follow")
		} else if i > 0 {
			cmd.Args = append(cmd.Args, "--followers", strings.Join(all.addrs, ","))
		}
		addr, startErr := startAndReadLine(cmd)
		if cmd.Process != nil {
			defer func() { err = errors.Join(err, cmd.Process.Signal(syscall.SIGTERM), cmd.Wait(), os.RemoveAll(file)) }()
		}
		if startErr != nil {
			return nil, fmt.Errorf("start barewal: %w", startErr)
		}
		all.addrs, all.pids = append(all.addrs, addr), append(all.pids, cmd.Process.Pid)
	}
	return measure(endpoint{addrs: all.addrs[count-1:], pids: all.pids})
}

// startAndReadLine starts a process that ends with this one, and returns the first line it prints.
func startAndReadLine(cmd *exec.Cmd) (string, error) {
	cmd.Stderr, cmd.SysProcAttr = os.Stderr, &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL}
	printed, err := cmd.StdoutPipe()
	if err != nil {
		return "", err
	}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	line, err := bufio.NewReader(printed).ReadString('\n')
	return strings.TrimSpace(line), err
}
