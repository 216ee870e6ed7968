package consume

import (
	"errors"
	"fmt"
	"maps"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"go.uber.org/goleak"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/clientconfig"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/cli/recordfmt"
	"github.com/oncemq/oncemq/internal/testutil/escapetest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// A member that was removed from its group rejoins with a warning. A fatal error ends the command.
func TestSessionErrorRejoinsOrFails(t *testing.T) {
	for _, c := range []struct {
		why           error
		output, ended bool
	}{
		{kerr.UnknownMemberID, true, false}, {kerr.IllegalGeneration, true, false},
		{kerr.NotCoordinator, false, false}, {errors.New("connection reset"), false, false},
		{kerr.InconsistentGroupProtocol, false, true}, {kerr.GroupAuthorizationFailed, false, true},
	} {
		var output strings.Builder
		run := &consumer{reporter: cmdutil.Env{Err: &output}.Reporter()}
		if err := run.handleSessionError(fmt.Errorf("join: %w", c.why)); err != nil != c.ended || output.Len() > 0 != c.output {
			t.Errorf("%v: error = %v, stderr = %q", c.why, err, output.String())
		}
	}
}

// The first record after the end is not committed, even if the last records before the end are
// missing.
func TestGroupCommitsOnlyPrintedRecords(t *testing.T) {
	client, err := kgo.NewClient()
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	var out strings.Builder
	run := newConsumer(cmdutil.Env{Out: &out, Now: time.Now}, options{topics: []string{"a"}, Consumer: clientconfig.Consumer{Group: "g"}, toEnd: true, format: recordfmt.Values(nil, []byte(" "))}, nil)
	run.client, run.positioned, run.reading = client, true, map[topicPartition]*partitionState{{Topic: "a", Partition: 0}: {end: 10}, {Topic: "a", Partition: 1}: {end: 2}}
	for _, r := range []*kgo.Record{{Offset: 7}, {Offset: 12}, {Offset: 13}, {Partition: 1}, {Partition: 1, Offset: 1}, {Partition: 1, Offset: 2}, {Partition: 2}} {
		r.Topic, r.Value = "a", fmt.Append(nil, r.Partition, "/", r.Offset)
		if err := run.handleRecord(t.Context(), r); err != nil {
			t.Fatal(err)
		}
	}
	if ready := run.commits.uncommitted(); len(ready) != 0 || !run.done() {
		t.Errorf("before the flush: ready to commit %v, done = %v", ready, run.done())
	}
	if err := run.out.flush(); err != nil || out.String() != "0/7 1/0 1/1 " {
		t.Errorf("output = %q, %v", out.String(), err)
	}
	if ready, want := run.commits.uncommitted(), (map[topicPartition]kgo.EpochOffset{{Topic: "a", Partition: 0}: {Offset: 8}, {Topic: "a", Partition: 1}: {Offset: 2}}); !maps.Equal(ready, want) {
		t.Errorf("ready to commit %v, want %v", ready, want)
	}
}

func TestResumeNeverSkipsRecords(t *testing.T) {
	type at = kgo.EpochOffset
	log, logStart := span{begin: 10, end: 110, epoch: 5}, at{Epoch: noEpoch, Offset: 10}
	for name, c := range map[string]struct {
		committed at
		epochEnd  *at
		want      at
	}{
		"within its epoch":              {at{Epoch: 2, Offset: 40}, &at{Epoch: 2, Offset: 50}, at{Epoch: 2, Offset: 40}},
		"at the end of its epoch":       {at{Epoch: 2, Offset: 50}, &at{Epoch: 2, Offset: 50}, at{Epoch: 2, Offset: 50}},
		"at the log end":                {at{Epoch: noEpoch, Offset: 110}, nil, at{Epoch: noEpoch, Offset: 110}},
		"truncated and written again":   {at{Epoch: 3, Offset: 100}, &at{Epoch: 2, Offset: 50}, at{Epoch: 2, Offset: 50}},
		"truncated and still shorter":   {at{Epoch: 2, Offset: 200}, &at{Epoch: 2, Offset: 50}, at{Epoch: 2, Offset: 50}},
		"truncated below the log start": {at{Epoch: 2, Offset: 100}, &at{Epoch: 2, Offset: 5}, logStart},
		"unknown epoch":                 {at{Epoch: 9, Offset: 100}, &at{Epoch: noEpoch, Offset: -1}, logStart},
		"below the log start":           {at{Epoch: 2, Offset: 9}, &at{Epoch: 2, Offset: 50}, logStart},
		"past the log end":              {at{Epoch: noEpoch, Offset: 111}, nil, logStart},
	} {
		got, reason := resumeAt(c.committed, bounds{log: log, start: adminclient.Start{Offset: log.begin}, epochEnd: c.epochEnd})
		if got != c.want || (reason != "") != (c.want != c.committed) {
			t.Errorf("%s: resumes at %v (%q), want %v", name, got, reason, c.want)
		}
	}
}

func TestMessagesOfConsumeStayText(t *testing.T) {
	var stderr strings.Builder
	c := newConsumer(cmdutil.Env{Now: time.Now}, options{}, cmdutil.Env{Err: &stderr}.Reporter())
	c.reading[adminclient.TopicPartition{Topic: escapetest.Hostile, Partition: 0}] = new(partitionState)
	c.truncated(&kgo.ErrDataLoss{Topic: escapetest.Hostile})
	escapetest.CheckEscaped(t, "truncation", stderr.String())
}
