package main

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os/exec"
	"strings"
	"syscall"
	"time"
)

// lineBytesMax bounds a line that a program prints.
const maxLineBytes = 1 << 20

// errUnsupported is what a client cannot do.
var errUnsupported = errors.New("unsupported")

// program is a running client.
type program struct {
	cmd    *exec.Cmd
	in     io.WriteCloser
	out    *bufio.Scanner
	stderr strings.Builder // beside its answers
	cancel context.CancelFunc
}

// startProgram runs a client's program until stop, or the end of ctx.
func startProgram(ctx context.Context, command []string, broker string) (*program, error) {
	ctx, cancel := context.WithCancel(ctx)
	p := &program{cmd: exec.CommandContext(ctx, command[0], append(command[1:], broker)...), cancel: cancel}
	p.cmd.Stderr = &p.stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // what it has started ends with it
	p.cmd.Cancel = func() error { return syscall.Kill(-p.cmd.Process.Pid, syscall.SIGKILL) }
	out, err := p.cmd.StdoutPipe()
	if err == nil {
		p.in, err = p.cmd.StdinPipe()
	}
	if err == nil {
		err = p.cmd.Start()
	}
	if err != nil {
		cancel()
		return nil, fmt.Errorf("start %s: %w", command[0], err)
	}
	p.out = bufio.NewScanner(out)
	p.out.Buffer(nil, maxLineBytes)
	return p, nil
}

// ask gives a command and returns the lines of its answer. A program that needs longer than within is ended.
func (p *program) call(timeout time.Duration, words ...any) ([]string, error) {
	timer := time.AfterFunc(timeout, p.cancel)
	defer timer.Stop()
	if _, err := fmt.Fprintln(p.in, words...); err != nil {
		return nil, fmt.Errorf("%v: %w", words[0], err)
	}
	var resp []string
	for p.out.Scan() {
		switch line := p.out.Text(); {
		case line == "ok":
			return resp, nil
		case line == "unsupported":
			return nil, errUnsupported
		case strings.HasPrefix(line, "error "):
			return resp, errors.New(strings.TrimPrefix(line, "error "))
		default:
			resp = append(resp, line)
		}
	}
	return nil, fmt.Errorf("%v: the program ended, or was ended after %v", words[0], timeout)
}

// stop ends the program. What it said beside its answers is returned.
func (p *program) stop() string {
	_ = p.in.Close()
	p.cancel()
	_ = p.cmd.Wait() // how it ends is not its client's doing
	return p.stderr.String()
}
