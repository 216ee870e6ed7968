package clustercmd

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/cli/cmdutil"
	"github.com/oncemq/oncemq/internal/kafka/adminapi"
)

// Each case has three partitions on nodes 1 to 3, and node 1 is their preferred leader.
func TestRebalanceWaitsUntilATopicHasOneLeader(t *testing.T) {
	active := adminapi.Node{ID: 1, Up: true, State: adminapi.NodeActive}
	for name, test := range map[string]struct {
		leaders   []int32
		preferred adminapi.Node
		lags      bool  // node 1 is not in the ISR of partition 0
		declines  bool  // its elections have no effect
		failure   error // of the request for elections
		want      string
		reason    string // with which a wait must fail in the end
	}{
		"gathered":                {leaders: []int32{1, 1, 1}, preferred: active, want: "[1 1 1] done after 0"},
		"split":                   {leaders: []int32{1, 2, 3}, preferred: active, want: "[1 1 1] done after 1"},
		"on another node":         {leaders: []int32{2, 2, 2}, preferred: active, want: "[1 1 1] done after 1"},
		"split, declined":         {leaders: []int32{1, 2, 2}, preferred: active, declines: true, want: "[1 2 2] waits after 3", reason: "node 1, have failed"},
		"another node, declined":  {leaders: []int32{2, 2, 2}, preferred: active, declines: true, want: "[2 2 2] warns after 1"},
		"another node, no answer": {leaders: []int32{2, 2, 2}, preferred: active, declines: true, failure: io.EOF, want: "[2 2 2] waits after 3", reason: "node 1, have failed"},
		"another node, lagging":   {leaders: []int32{2, 2, 2}, preferred: active, lags: true, want: "[2 2 2] warns after 0"},
		"another node, drained": {
			leaders: []int32{2, 2, 2}, preferred: adminapi.Node{ID: 1, Up: true, State: adminapi.NodeDrained}, want: "[2 2 2] warns after 0",
		},
		"split, drained": {
			leaders: []int32{2, 3, 2}, preferred: adminapi.Node{ID: 1, Up: true, State: adminapi.NodeDrained},
			want: "[2 3 2] waits after 0", reason: "node 1, is drained",
		},
		"split, lagging":   {leaders: []int32{2, 1, 1}, preferred: active, lags: true, want: "[2 1 1] waits after 0", reason: "ISR of partition 0"},
		"split, down":      {leaders: []int32{2, 3, 2}, preferred: adminapi.Node{ID: 1}, want: "[2 3 2] waits after 0", reason: "node 1, is down"},
		"one election":     {leaders: []int32{1, -1, 1}, preferred: active, want: "[1 -1 1] waits after 0", reason: "partition 1 has no leader"},
		"all in elections": {leaders: []int32{-1, -1, -1}, preferred: active, want: "[-1 -1 -1] waits after 0", reason: "partition 0 has no leader"},
		"unavailable":      {leaders: []int32{-1, -1, -1}, preferred: adminapi.Node{ID: 1}, want: "[-1 -1 -1] warns after 0"},
	} {
		var stderr strings.Builder
		leaders, requests := slices.Clone(test.leaders), 0
		g := gatherer{reporter: cmdutil.Env{Err: &stderr}.Reporter(), topics: []string{"t"}, elected: map[string]bool{}}
		now := time.Unix(0, 0)
		g.now = func() time.Time { return now }
		g.list = func() (topicPartitions, error) {
			partitions := map[int32]metadataPartition{}
			for i, leader := range leaders {
				p := metadataPartition{Partition: int32(i), Leader: leader, Replicas: []int32{1, 2, 3}, ISR: []int32{1, 2, 3}}
				if test.lags && i == 0 {
					p.ISR = p.ISR[1:]
				}
				partitions[p.Partition] = p
			}
			return topicPartitions{"t": partitions}, nil
		}
		g.elect = func(topics []kmsg.ElectLeadersRequestTopic) error {
			requests++
			for _, partition := range topics[0].Partitions {
				if !test.declines {
					leaders[partition] = 1
				}
			}
			return test.failure
		}

		outcome := "waits"
		for i := 0; i < 3 && outcome == "waits"; i++ {
			left, err := g.progress(adminapi.Status{Nodes: []adminapi.Node{test.preferred}})
			switch {
			case err != nil:
				t.Fatal(err)
			case left.Steps == 0 && stderr.Len() > 0:
				outcome = "warns"
			case left.Steps == 0:
				outcome = "done"
			}
		}
		if got := fmt.Sprintf("%v %s after %d", leaders, outcome, requests); got != test.want {
			t.Errorf("%s: leaders, outcome and requests = %s, want %s", name, got, test.want)
		}
		if outcome != "waits" {
			continue
		}

		// An outage does not end the wait, but a long time of checks without progress does.
		check := func(after time.Duration) error {
			now = now.Add(after)
			_, err := g.progress(adminapi.Status{Nodes: []adminapi.Node{test.preferred}})
			return err
		}
		err := check(time.Hour)
		if err != nil {
			t.Errorf("%s: first check after an outage: %v", name, err)
		}
		for waited := time.Duration(0); waited < stallMax && err == nil; waited += time.Second {
			err = check(time.Second)
		}
		if got := stderr.String(); err == nil || !strings.Contains(got, "cannot gather topic t: ") || !strings.Contains(got, test.reason) {
			t.Errorf("%s: the wait ended with %v and the message %q, want an error and %q", name, err, got, test.reason)
		}
	}
}

func TestRebalanceWaitsWhileItGathersFurtherTopics(t *testing.T) {
	now := time.Unix(0, 0)
	g := gatherer{now: func() time.Time { return now }}
	for unfinished := 5; unfinished > 0; unfinished-- {
		for range stallMax / time.Second {
			now = now.Add(time.Second)
			if g.hasStalled(unfinished) {
				t.Fatalf("gave up with %d topics left", unfinished)
			}
		}
	}

	// A topic that splits again is no progress.
	now = now.Add(time.Second)
	if !g.hasStalled(2) {
		t.Error("still waits after stallMax without progress")
	}
}

func TestRebalanceNamesTheTopicsThatItCannotGatherOrCheck(t *testing.T) {
	var stderr strings.Builder
	g := gatherer{reporter: cmdutil.Env{Err: &stderr}.Reporter(), topics: []string{"pinned", "hidden"}}
	g.list = func() (topicPartitions, error) {
		return topicPartitions{"pinned": {0: {Leader: 1, Replicas: []int32{1}}, 1: {Leader: 2, Replicas: []int32{2}}}}, nil
	}

	left, err := g.progress(adminapi.Status{})
	got := stderr.String()
	if err != nil || left.Steps > 0 || !strings.Contains(got, "pinned stays split") || !strings.Contains(got, "cannot check the leaders of 1 topic") {
		t.Errorf("progress = %+v, %v with the warnings %q, want the end and two warnings", left, err, got)
	}
}
