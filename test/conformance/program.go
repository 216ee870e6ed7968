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

	"github.com/oncemq/oncemq/internal/testutil/logtest"
)

// maxLineBytes limits a line of a program's output.
const maxLineBytes = 1 << 20

// errUnsupported means that the client lacks a feature.
var errUnsupported = errors.New("unsupported")

// program is a running client program.
type program struct {
	cmd    *exec.Cmd
	in     io.WriteCloser
	out    *bufio.Scanner
	stderr logtest.Buffer
	cancel context.CancelFunc
}

// startProgram runs a client program until stop is called or ctx is done.
func startProgram(ctx context.Context, command []string, broker string) (*program, error) {
	ctx, cancel := context.WithCancel(ctx)
	p := &program{cmd: exec.CommandContext(ctx, command[0], append(command[1:], broker)...), cancel: cancel}
	p.cmd.Stderr = &p.stderr
	p.cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true} // so that its children are killed too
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

// call sends a command and returns its result lines. It kills the program after timeout.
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
	return nil, fmt.Errorf("%v: program exited or was killed after %v", words[0], timeout)
}

// stop kills the program and returns its stderr.
func (p *program) stop() string {
	_ = p.in.Close()
	p.cancel()
	_ = p.cmd.Wait() // the exit status says nothing about the client
	return p.stderr.String()
}
