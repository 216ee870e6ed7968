//go:build integration

package main

import (
	"fmt"
	"io"
	"os/exec"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

// newClientFixture returns a producer whose records have all been sent.
func newClientFixture(count int64) *clientProducer {
	n := newChaosTest(config{fault: "network", seed: 1}, io.Discard).fault.(*networkFault)
	n.AddTopic(rawclient.Topic{Name: networkTopic}, partitions)
	p := &clientProducer{n: n, client: "test", count: count}
	for r := range p.all() {
		_ = r
	}
	return p
}

func TestReports(t *testing.T) {
	report := func(format string) func(*clientProducer) []string {
		// one line for each record, with its partition and offset
		return func(p *clientProducer) (lines []string) {
			for number, s := range p.sends {
				lines = append(lines, strings.NewReplacer(
					"N", fmt.Sprint(number), "P", fmt.Sprint(s.partition), "O", fmt.Sprint(10*number)).Replace(format))
			}
			return lines
		}
	}
	kcat := func(p *clientProducer) func(string) error { return (&kcatReports{p: p}).read }
	sarama := func(p *clientProducer) func(string) error {
		return func(line string) error { return readProgram(p, line) }
	}
	const kcatLine = "% Message delivered to partition P (offset O) on broker 1"
	lines := func(lines ...string) func(*clientProducer) []string {
		return func(*clientProducer) []string { return lines }
	}
	tests := []struct {
		name         string
		reader       func(*clientProducer) func(string) error
		lines        func(*clientProducer) []string
		acknowledged int64
		withOffset   bool
		problem      string // part of the error or violation
	}{
		{"kcat", kcat, report(kcatLine), 20, true, ""},
		{"kcat without offsets", kcat, report(strings.ReplaceAll(kcatLine, "O)", "-1)")), 20, false, ""},
		{"kcat log lines", kcat, lines("% ERROR: connection to broker lost", "%3|FAIL"), 0, false, ""},
		{"kcat fails a record", kcat, lines("% Delivery failed for message: Local: Timed out"), 0, false, "Local: Timed out"},
		{"kcat reports an unknown partition", kcat, lines("% Message delivered to partition 3 (offset 1) on broker 1"), 0, false, "no such partition"},
		{"kcat reports more than was sent", kcat, func(p *clientProducer) []string {
			return append(report(kcatLine)(p), "% Message delivered to partition 0 (offset 999) on broker 1")
		}, 20, true, "was not sent"},
		{"kcat report in an unknown format", kcat, lines("% Message delivered to partition x"), 0, false, "expected integer"},
		{"sarama", sarama, report("stored N O"), 20, true, ""},
		{"sarama fails a record", sarama, lines(`failed 3 "no luck"`), 0, false, "no luck"},
		{"sarama reports twice", sarama, lines("stored 3 30", "stored 3 30"), 1, true, "was not outstanding"},
		{"sarama reports what was not sent", sarama, lines("stored 20 1"), 0, false, "was not outstanding"},
		{"sarama prints something else", sarama, lines("hello"), 0, false, "is not a report"},
		{"sarama gives no offset", sarama, lines("stored 1"), 0, false, "is not a report"},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			p := newClientFixture(20)
			read := test.reader(p)
			var problem []string
			for _, line := range test.lines(p) {
				if err := read(line); err != nil {
					problem = append(problem, err.Error())
				}
			}
			if err := p.n.Err(); err != nil {
				problem = append(problem, err.Error())
			}
			got := strings.Join(problem, "\n")
			if (test.problem == "") != (got == "") || !strings.Contains(got, test.problem) {
				t.Errorf("errors = %q, want %q", got, test.problem)
			}
			if p.acknowledged != test.acknowledged {
				t.Errorf("%d acknowledged, want %d", p.acknowledged, test.acknowledged)
			}
			var known int64 // acknowledged in the history, and lost because nothing was read
			for _, partition := range p.n.Partitions {
				v := partition.History.Check()
				known += int64(v.Lost)
			}
			if known != test.acknowledged {
				t.Errorf("history has %d acknowledged records, want %d", known, test.acknowledged)
			}
			if (p.withoutOffset == 0) != test.withOffset && known > 0 {
				t.Errorf("%d of %d without an offset", p.withoutOffset, known)
			}
		})
	}
}

// A child that exits early or fails causes an error, never a hang.
func TestRunChildNeverHangs(t *testing.T) {
	t.Setenv("PATH", "/usr/bin:/bin") // for sh and cat
	tests := []struct{ name, script, problem string }{
		{"reads all", "cat >/dev/null; echo one", ""},
		{"reads nothing", "exec <&-; echo one", ""},
		{"fails", "cat >/dev/null; echo one; exit 3", "exit status 3"},
		{"prints garbage", "echo one; echo two; cat >/dev/null", `read output of`},
	}
	for _, test := range tests {
		t.Run(test.name, func(t *testing.T) {
			cmd := exec.CommandContext(t.Context(), "sh", "-c", test.script)
			output, err := cmd.StdoutPipe()
			if err != nil {
				t.Fatal(err)
			}
			p := newClientFixture(0)
			p.count = 10_000 // more than a pipe holds
			got := 0
			err = runChild(cmd, p, output, func(line string) error {
				if got++; line != "one" {
					return fmt.Errorf("unexpected line %q", line)
				}
				return nil
			}, func(r record) []byte { return r.line })
			if (err == nil) != (test.problem == "") || err != nil && !strings.Contains(err.Error(), test.problem) {
				t.Errorf("runChild = %v, want %q", err, test.problem)
			}
			if got == 0 {
				t.Error("read nothing")
			}
		})
	}
}
