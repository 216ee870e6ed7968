package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cli/escape"
	"github.com/oncemq/oncemq/internal/kafka/producerconfig"
	"github.com/oncemq/oncemq/producer"
)

func TestTableAlignsByDisplayWidth(t *testing.T) {
	long := strings.Repeat("x", columnMax+1)
	rows := newTable("NAME", "N")
	for i, name := range []string{"日本語", "e\u0301", "a\xffb", "a\tb", long} {
		rows.add(name, i)
	}
	var out strings.Builder
	want := "NAME      N\n日本語    0\ne\u0301         1\n" + `"a\xffb"  2` + "\n" + `"a\tb"    3` + "\n" + long + "  4\n"
	if err := rows.print(&out); err != nil || out.String() != want {
		t.Errorf("table:\n%swant:\n%serror: %v", &out, want, err)
	}
}

// hostile has each kind of character that a terminal or a line-based reader would act on.
const hostile = "\x1b[2J\t\r\x7f\u009b\xff\u202e\nforged"

// hostileCluster returns a cluster with hostile in every text that a client or a broker chooses.
func hostileCluster() *fakeCluster {
	f := newFakeCluster()
	f.config = hostile
	f.addTopic("t", 1)
	f.addTopic(hostile, 1)
	f.addGroup(hostile, 1, "t")
	assignment := kmsg.ConsumerMemberAssignment{Topics: []kmsg.ConsumerMemberAssignmentTopic{
		{Topic: hostile, Partitions: []int32{0}}, {Topic: "", Partitions: []int32{0}}, {Topic: "t", Partitions: []int32{-5, 9}},
	}}
	members := []kmsg.DescribeGroupsResponseGroupMember{{
		MemberID: hostile, InstanceID: new(hostile), ClientID: hostile, ClientHost: hostile, MemberAssignment: assignment.AppendTo(nil),
	}}
	for name, protocolType := range map[string]string{"consumers": "consumer", "others": hostile} {
		f.groups[name] = fakeGroup{kmsg.DescribeGroupsResponseGroup{Group: name, State: hostile, ProtocolType: protocolType, Protocol: hostile, Members: members}, 1, nil}
	}
	f.intercept = func(_ int32, resp kmsg.Response) time.Duration {
		if r, ok := resp.(*kmsg.DeleteTopicsResponse); ok {
			r.Topics[0].ErrorCode, r.Topics[0].ErrorMessage = kerr.PolicyViolation.Code, new(hostile)
		}
		return 0
	}
	return f
}

func TestMessagesOfProduceAndConsumeStayText(t *testing.T) {
	var stderr strings.Builder
	n := &reporter{w: &stderr}
	p := &produceRun{reporter: n, rejections: new(rejectionReporter), now: time.Now, abort: t.Context(), cancel: func() {}}
	p.o = ProduceOptions{Topic: hostile, Properties: new(producerconfig.Config)}
	p.tally.send(1)
	p.done(1, 1, producer.Metadata{}, errors.New(hostile))
	c := newConsumer(Env{Now: time.Now}, ConsumeOptions{}, n)
	c.reading[topicPartition{Topic: hostile, Partition: 0}] = new(partitionState)
	reach := &reachability{reporter: n, reachable: make(map[string]bool), armed: true}
	for name, report := range map[string]func(){
		"totals":      func() { _ = p.summary(nil) },
		"failure":     func() { err := p.summary(nil); stderr.Reset(); stderr.WriteString(escape.Error(err)) },
		"truncation":  func() { c.truncated(&kgo.ErrDataLoss{Topic: hostile}) },
		"broker host": func() { reach.OnBrokerConnect(kgo.BrokerMetadata{Host: hostile}, 0, nil, errors.New(hostile)) },
	} {
		stderr.Reset()
		report()
		if !strings.Contains(stderr.String(), `\nforged`) {
			t.Errorf("%s: stderr = %q, want the escaped text", name, &stderr)
		}
		checkEscaped(t, name, stderr.String())
	}
}

func checkEscaped(t *testing.T, name, text string) {
	t.Helper()
	for line := range strings.SplitSeq(text, "\n") {
		if escape.Text(line) != line || strings.HasPrefix(line, "forged") {
			t.Errorf("%s: unescaped line %q", name, line)
		}
	}
}

func TestTextOfClientsStaysText(t *testing.T) {
	for _, asJSON := range []bool{false, true} {
		for name, c := range map[string]struct {
			command adminCommand
			fails   bool
		}{
			"topic list":           {listTopics(asJSON), false},
			"topic describe":       {DescribeTopicsOptions{JSON: asJSON}.run, false},
			"topic create":         {CreateTopicOptions{Name: hostile, JSON: asJSON}.run, false},
			"topic alter":          {AlterTopicOptions{Topic: "t", Partitions: 2, Set: map[string]string{hostile: hostile}, JSON: asJSON}.run, false},
			"topic trim":           {TrimTopicOptions{Topic: hostile, JSON: asJSON}.run, false},
			"topic delete":         {DeleteTopicsOptions{Names: []string{"t", hostile}, JSON: asJSON}.run, true},
			"producers":            {ProducersOptions{Topic: hostile, Partition: 1, JSON: asJSON}.run, true},
			"group list":           {ListGroupsOptions{JSON: asJSON}.run, false},
			"group describe":       {DescribeGroupsOptions{JSON: asJSON}.run, false},
			"missing group":        {DescribeGroupsOptions{Names: []string{"x" + hostile}, JSON: asJSON}.run, true},
			"group reset":          {ResetGroupOptions{Group: "x" + hostile, Topics: []TopicPartitions{{Topic: hostile}}, JSON: asJSON}.run, false},
			"reset with members":   {ResetGroupOptions{Group: "consumers", JSON: asJSON}.run, true},
			"group delete":         {DeleteGroupsOptions{Names: []string{hostile}, JSON: asJSON}.run, false},
			"group delete --topic": {DeleteOffsetsOptions{Group: hostile, Topics: []TopicPartitions{{Topic: "t"}}, JSON: asJSON}.run, false},
		} {
			synctest.Test(t, func(t *testing.T) {
				out, warnings, failure := hostileCluster().run(t, c.command)
				name, all := fmt.Sprintf("%s, JSON %t", name, asJSON), out+warnings+failure
				if !strings.Contains(all, `\nforged`) || (failure != "") != c.fails {
					t.Errorf("%s: output %q, error %q, want the escaped text", name, out+warnings, failure)
				}
				checkEscaped(t, name, all)
				for line := range strings.Lines(out) {
					if asJSON && !json.Valid([]byte(line)) {
						t.Errorf("%s: invalid JSON %q", name, line)
					}
				}
			})
		}
	}
}
