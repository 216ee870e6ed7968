//go:build integration

package e2e

import (
	"errors"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/oncemq/oncemq/internal/testutil/brokerproc"
)

func TestHeaderInAnotherCaseIsReported(t *testing.T) {
	t.Parallel()
	b := ownBroker(t, brokerproc.Config{Data: t.TempDir() + "/data"})
	topic := createKeyedTopic(t, b, 1)
	mustRun(t, b, "", "topic", "alter", topic, "--config", "dedup.header.match=exact", "--config", "dedup.scope=partition")
	const perPartition, warning = "keys hold per partition; with dedup.scope=topic", `does not use the header "Op"`
	for _, step := range []struct {
		change     string
		err        error
		mismatches float64
		scope      string
		warns      bool
	}{
		{"--config=dedup.missing=store", nil, 1, perPartition, true},
		{"--config=dedup.missing=reject", kerr.InvalidRecord, 2, perPartition, true},
		{"--delete-config=dedup.header.match --delete-config=dedup.scope", nil, 2, "keys hold in the whole topic", false},
	} {
		mustRun(t, b, "", append([]string{"topic", "alter", topic}, strings.Fields(step.change)...)...)
		record := &kgo.Record{Topic: topic, Value: []byte("40.00"), Headers: []kgo.RecordHeader{{Key: "Op", Value: []byte("private")}}}
		if err := newFranz(t, b).ProduceSync(t.Context(), record).FirstErr(); !errors.Is(err, step.err) {
			t.Errorf("%+v: produce: %v", step, err)
		}
		if got := brokerMetric(t, b, "oncemq_dedup_header_case_mismatches_total"); got != step.mismatches {
			t.Errorf("%+v: %v mismatches", step, got)
		}
		if e := runCLI(t, b, nil, "topic", "describe", topic); e.code != 0 || !strings.Contains(e.stdout, step.scope) || strings.Contains(e.stderr, warning) != step.warns {
			t.Errorf("%+v: describe: %+v", step, e)
		}
	}
	terminate(t, b)
	if log := b.Output(); !strings.Contains(log, "header=Op dedup_header=op") || strings.Contains(log, "private") {
		t.Errorf("the log must name the header without its value:\n%s", log)
	}
}
