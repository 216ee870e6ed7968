package compat

import (
	"bytes"
	"fmt"
	"hash/crc32"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"sync"
	"syscall"
	"time"
)

// clientCase is a run of a client command.
type clientCase struct {
	line  string // arguments, separated by spaces
	stdin string
}

// clientCases run in order against one broker. Together with those in probeGroupMember, they make
// each command print each of its JSON fields.
var clientCases = []clientCase{
	{line: "topic create payments -p 2 --config retention.ms=-1 --dry-run --json"},
	{line: "topic create payments -p 2 --replication-factor 1 --config retention.ms=-1 --json"},
	{line: "topic create payments --if-not-exists --json"},
	{line: "topic create payments"},
	{line: "topic create corrupt"},
	{line: "topic create scratch"},
	{line: "topic create"},
	{line: "topic alter scratch -p 2 --dry-run --json"},
	{line: "topic alter scratch -p 3 --config segment.ms=60000 --delete-config retention.ms --json"},
	{line: "produce payments -p 0 -K : -Z -H source=till -z zstd -v", stdin: "a:1\nb:\n"},
	{line: "produce payments -p 0 -v --json", stdin: `{"key": null, "payload": {"base64": "/w=="}, "ts": 1700000000000}`},
	{line: "produce payments -p 1 -k key -D ; -X linger.ms=0 -v", stdin: "x;y;z"},
	{line: "produce corrupt -X enable.idempotence=false", stdin: corruptMarker},
	{line: "produce scratch -p 0 -X acks=0 -v --json", stdin: `{"payload": "lost?"}`},
	{line: "produce payments -X no.such.property=1"},
	{line: "consume payments -p 0 -e --json"},
	{line: "consume payments -p 1 -o 1 -c 1 -K = -D ;"},
	{line: "consume payments -p 1 -o -1 -e"},
	{line: "consume payments -p 1 -o s@2020-01-31T15:04 -c 1"},
	{line: "consume payments -p 1 -o end -e"},
	{line: `consume payments -p 0 -c 2 -f %t/%p@%o:%k=%s(%K,%S,%R)%h%%\t\x41\n`},
	{line: `consume payments -p 0 -o 2 -c 1 -f %T`},
	{line: "consume payments -o nowhere"},
	{line: "producers payments --json"},
	{line: "topic list --json"},
	{line: "topic describe payments --json"},
	{line: "topic describe --under-replicated --unavailable --json"},
	{line: "topic describe missing"},
	{line: "group reset billing -t payments --to beginning --json"},
	{line: "group reset billing -t payments --to 1 --execute --json"},
	{line: "group reset billing --all-topics --shift 1 --execute --json"},
	{line: "group reset retired -t payments --to end --execute --json"},
	{line: "group describe billing --json"},
	{line: "group list --state Empty,Stable,PreparingRebalance,CompletingRebalance --json"},
	{line: "group delete retired -t payments:1 -y --json"},
	{line: "group delete retired -y --json"},
	{line: "group delete retired -y --if-exists --json"},
	{line: "group delete missing -y --json"},
	{line: "topic trim payments -p 1 --before 1 -y --json"},
	{line: "topic trim payments -p 1 --before 99 -y --json"},
	{line: "topic delete scratch -y --json"},
	{line: "topic delete scratch -y --if-exists --json"},
	{line: "topic delete missing -y --json"},
}

// corruptMarker is the value of the record that probeOfflineCommands corrupts.
const corruptMarker = "corrupt this record"

func (p *prober) clientCommand(line string) *exec.Cmd {
	return p.command(nil, append(strings.Fields(line), "--bootstrap", p.kafka)...)
}

func (p *prober) probeClientCommands() {
	for _, c := range clientCases {
		cmd := p.clientCommand(c.line)
		cmd.Stdin = strings.NewReader(c.stdin)
		stdout := p.record(c.line, cmd)
		// Scripts parse the plain output of these two. That of the others is for people.
		if (cmd.Args[1] == "produce" || cmd.Args[1] == "consume") && !strings.HasSuffix(c.line, "--json") {
			p.add("run %s: stdout %q", c.line, stdout)
		}
	}
	p.whileConsuming("consume payments -c 99", func() {})
	p.whileConsuming("consume payments -G readers", p.probeGroupMember)
}

// whileConsuming starts a consumer, calls during once it has printed, and then interrupts it.
func (p *prober) whileConsuming(line string, during func()) {
	cmd := p.clientCommand(line)
	stdout, err := cmd.StdoutPipe()
	if p.failed(line, err) || p.failed(line, cmd.Start()) {
		return
	}
	_, err = io.CopyN(io.Discard, stdout, 1)
	var draining sync.WaitGroup // a group consumer commits only what has been read
	draining.Go(func() { _, _ = io.Copy(io.Discard, stdout) })
	if !p.failed(line, err) {
		during()
	}
	_ = cmd.Process.Signal(syscall.SIGINT)
	draining.Wait()
	_ = cmd.Wait()
	p.add("run %s (SIGINT): exit %d", line, cmd.ProcessState.ExitCode())
}

var uncommitted = regexp.MustCompile(`"lag": ?(null|[1-9])`)

// probeGroupMember runs the group commands while the group "readers" has a member.
func (p *prober) probeGroupMember() {
	// Wait until the member has committed the end of both partitions. If the output has changed
	// beyond recognition, the loop ends at once and the facts show the change.
	for {
		out, _ := p.run(p.clientCommand("group describe readers --json"))
		if !uncommitted.MatchString(out) {
			break
		}
		time.Sleep(5 * pollInterval)
	}
	for _, line := range []string{
		"group describe readers --json",
		"group list --state Stable --json",
		"group reset readers -t payments --to 1 --execute --json",
		"group delete readers -y --json",
	} {
		p.record(line, p.clientCommand(line))
	}
}

// probeOfflineCommands runs the commands that need no broker, on the directory that probeBroker
// left and on a cluster's, first intact and then corrupt.
func (p *prober) probeOfflineCommands() {
	run := func(name string, args ...string) { p.record(name, p.command(nil, args...)) }
	for _, line := range []string{"version --json", "--version", "no-such-command", "serve --check-config --no-such-flag",
		"serve --check-config --set no.such.setting=1", "check-data data --json"} {
		run(line, strings.Fields(line)...)
	}
	serve := serveArgs("127.0.0.1:0", "127.0.0.1:0")
	run("serve (founders missing)", append(serve, "--data", NodeDir(0))...)

	p.corrupt("data/groups/*/*.log", corruptMarker)
	run("check-data (corrupt record)", "check-data", "data", "--json")
	run("accept-loss (not confirmed)", "accept-loss", "data", "corrupt/0", "--confirm", "yes")
	run("accept-loss", "accept-loss", "data", "corrupt/0", "--confirm", "lose corrupt/0 from 0", "--json")

	p.corrupt(NodeDir(0)+"/groups/*/*.log", "grown/0@0")
	out, code := p.run(p.command(nil, "check-data", NodeDir(0), "--json"))
	p.add("run check-data (corrupt replica): exit %d", code)
	for _, report := range jsonLines(out) {
		partitions, _ := report["partitions"].([]any)
		for _, partition := range partitions {
			// The other partitions differ from one release's archive to the next.
			if fields, _ := partition.(map[string]any); fields["sound"] == false {
				p.addJSON("check-data (corrupt replica)", ".partitions[]", partition)
			}
		}
	}

	p.corrupt("data/state-*", "OMS1")
	run("check-data (corrupt state file)", "check-data", "data", "--json")
	run("serve (corrupt state file)", serve...)

	identity := []byte(`{"version":9999}` + "\n")
	identity = fmt.Appendf(identity, "%08x\n", crc32.Checksum(identity, crc32.MakeTable(crc32.Castagnoli)))
	p.writeFile(filepath.Join(NodeDir(1), "identity"), string(identity))
	run("serve (newer format)", append(serve, "--data", NodeDir(1))...)
}

// corrupt flips a bit of marker in the first file that matches pattern and contains it.
func (p *prober) corrupt(pattern, marker string) {
	paths, _ := filepath.Glob(filepath.Join(p.dir, pattern))
	for _, path := range paths {
		content, err := os.ReadFile(path)
		if at := bytes.Index(content, []byte(marker)); !p.failed("corrupt "+pattern, err) && at >= 0 {
			content[at] ^= 1
			p.failed("corrupt "+pattern, os.WriteFile(path, content, 0o600))
			return
		}
	}
	p.failed("corrupt "+pattern, fmt.Errorf("no file contains %q", marker))
}
