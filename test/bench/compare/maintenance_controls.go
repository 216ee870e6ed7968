//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"syscall"

	"golang.org/x/sync/errgroup"
)

// This file has the controls, in which programs other than a broker load the CPUs or the disk. They
// show what such a load costs the payments on this machine, whoever causes it.

// controls returns a work for the CPUs, and one for each size of the disk's writes.
func controls() []work {
	type c = paymentCluster
	all := []work{{name: "control-cpu", title: "control: other processes only compute", isControl: true, do: (*c).compute}}

	for _, kib := range []int{512, 64} {
		all = append(all, work{
			name:      fmt.Sprint("control-disk-", kib),
			title:     fmt.Sprintf("control: three processes only write, %d KiB per sync", kib),
			isControl: true, hasThroughput: true,
			prepare: []step{(*c).prepareCopies},
			do:      func(c *c, ctx context.Context) error { return c.writeCopies(ctx, kib) },
		})
	}
	return all
}

// compute keeps every CPU busy for as long as a quiet run lasts.
func (c *paymentCluster) compute(ctx context.Context) error {
	for range runtime.NumCPU() {
		cmd := exec.Command("sha256sum", "/dev/zero")
		cmd.SysProcAttr = &syscall.SysProcAttr{Pdeathsig: syscall.SIGKILL} // it would never end by itself
		if err := cmd.Start(); err != nil {
			return err
		}
		defer func() {
			_ = cmd.Process.Kill()
			_ = cmd.Wait() // it reports the kill
		}()
	}
	return c.doNothing(ctx)
}

func (c *paymentCluster) originalFile() string { return filepath.Join(c.scratch, "original") }

func (c *paymentCluster) copiesDir() string { return filepath.Join(c.scratch, "copies") }

// prepareCopies removes earlier copies, and writes a file of the topic's size into the page cache.
// Its bytes are random, because a virtual disk may skip zeros.
func (c *paymentCluster) prepareCopies(ctx context.Context) error {
	if err := errors.Join(os.RemoveAll(c.copiesDir()), os.Mkdir(c.copiesDir(), 0o700)); err != nil {
		return err
	}
	return runCommand(ctx, "dd", "if=/dev/urandom", "of="+c.originalFile(), "bs=1M", "iflag=fullblock", "conv=notrunc", fmt.Sprint("count=", c.topicBytes/mib))
}

// writeCopies writes as much as the replicas of the topic would, with hardly any CPU time or memory.
func (c *paymentCluster) writeCopies(ctx context.Context, kibPerSync int) error {
	var writers errgroup.Group
	for node := range replicas {
		name := filepath.Join(c.copiesDir(), fmt.Sprint(node))
		writers.Go(func() error {
			return runCommand(ctx, "dd", "if="+c.originalFile(), "of="+name, fmt.Sprintf("bs=%dK", kibPerSync), "oflag=direct,dsync")
		})
	}
	return writers.Wait()
}
