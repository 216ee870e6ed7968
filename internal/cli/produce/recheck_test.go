package produce

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/oncemqtest"
	"github.com/oncemq/oncemq/producer"
)

// produceBatch runs the command with all lines in one batch. It returns the marks that -v has printed
// for each line, and stderr with the error.
func produceBatch(t *testing.T, cluster *oncemqtest.Cluster, input string, args ...string) (marks []string, stderr string, err error) {
	t.Helper()

	var out, messages strings.Builder
	env := cmdutil.Env{In: strings.NewReader(input), Out: &out, Err: &messages, Now: time.Now, Random: func() float64 { return 0 }}
	cmd := Command()
	cmd.SetOut(&messages)
	cmd.SetErr(&messages)
	cmd.SilenceUsage = true
	cmd.SetArgs(append(args, "-b", cluster.BootstrapServers(), "-v", "-X", "linger.ms=60000"))
	err = cmd.ExecuteContext(cmdutil.WithEnv(t.Context(), env))

	for line := range strings.Lines(out.String()) {
		fields := strings.Fields(line)
		marks = append(marks, strings.Join(fields[min(3, len(fields)):], " ")) // JSON has one field
	}
	return marks, messages.String(), err
}

func TestLostResponseDoesNotHideADroppedLine(t *testing.T) {
	const original, conflict, fresh = `{"id":1,"a":10}` + "\n", `{"id":1,"a":999}` + "\n", `{"id":2}` + "\n"
	const byField, byHeader = "--idempotency-field id", "-H idempotency-key=1"
	cluster := oncemqtest.Start(t)

	for _, c := range []struct {
		name, flags, input string
		marks              []string
		fails              bool
		message            string
	}{
		{"conflict", byField, conflict, []string{"duplicate conflict"}, true, "conflicting lines: 1\n"},
		{"duplicate", byField, original, []string{"duplicate"}, false, "nothing new"},
		{"both", byField, original + conflict, []string{"duplicate", "duplicate conflict"}, true, "; 0 stored, 2 dropped"},
		{"header", byHeader, conflict, []string{"duplicate unknown"}, true, "cannot tell whether line 1 is a conflict"},
		{"new", byField, fresh, []string{"unknown"}, false, "warning: cannot tell whether line 1 is a conflict"},
		{"mixed", byField, fresh + conflict, []string{"unknown", "unknown"}, false, "warning: cannot tell whether lines 1-2 are conflicts"},
	} {
		for _, scope := range []string{"partition", "topic"} {
			topic := c.name + "-" + scope
			cluster.CreateTopicWithConfigs(topic, 2, map[string]string{"dedup.by": "header", "dedup.scope": scope, "dedup.conflict": "drop"})
			args := append(strings.Fields(c.flags), topic, "-p", "1")
			if _, stderr, err := produceBatch(t, cluster, original, args...); err != nil || !strings.Contains(stderr, "; 1 stored\n") {
				t.Fatalf("%s: the original: error = %v, stderr = %q", topic, err, stderr)
			}

			cluster.DropNextProduceResponse()
			marks, stderr, err := produceBatch(t, cluster, c.input, args...)
			if !slices.Equal(marks, c.marks) || (err != nil) != c.fails || !strings.Contains(stderr, c.message) {
				t.Errorf("%s: marks = %q, error = %v, stderr = %q; want %q, failure %v, %q", topic, marks, err, stderr, c.marks, c.fails, c.message)
			}
			if strings.Contains(stderr, "nothing new") != (c.name == "duplicate") {
				t.Errorf("%s: stderr = %q, want \"nothing new\" only for a known duplicate", topic, stderr)
			}
		}
	}
}

func TestCopiesAreLimited(t *testing.T) {
	var r rechecker
	record := producer.Record{IdempotencyKey: "a", Value: []byte("10")}
	r.bytes.Store(copiesBytesMax - copyOverhead - 3)

	kept := r.keep(sentLine{}, record)
	copy(record.Value, "99")
	if kept == nil || string(kept.record.Value) != "10" {
		t.Fatalf("keep() = %+v, want a copy with its own bytes", kept)
	}
	if kept := r.keep(sentLine{}, record); kept != nil || r.bytes.Load() != copiesBytesMax {
		t.Errorf("at the limit: keep() = %+v with %d bytes in use, want nil and %d", kept, r.bytes.Load(), copiesBytesMax)
	}
}

// One partition can hold a line back while any number of later ones are acknowledged.
func TestCallbackOfALineInFlightIsNotReused(t *testing.T) {
	run := &produceRun{o: options{properties: producerconfig.Default()}}
	r := &rechecker{run: run}
	callback := func(line int64) func(producer.Receipt, error) {
		return r.callback(sentLine{number: line, bytes: int(line)}, new(producer.Record))
	}

	held := callback(1)
	callback(1+reusedSendsMax)(producer.Receipt{}, nil)
	callback(1+2*reusedSendsMax)(producer.Receipt{}, nil)
	held(producer.Receipt{}, nil)

	if want := (counts{records: 3, bytes: 3 + 3*reusedSendsMax}); run.tally.acked != want {
		t.Errorf("acknowledged %+v, want %+v", run.tally.acked, want)
	}
}
