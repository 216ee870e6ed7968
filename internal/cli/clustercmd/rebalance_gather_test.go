package clustercmd

import (
	"fmt"
	"io"
	"slices"
	"strings"
	"testing"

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
	}{
		"gathered":                {leaders: []int32{1, 1, 1}, preferred: active, want: "[1 1 1] done after 0"},
		"split":                   {leaders: []int32{1, 2, 3}, preferred: active, want: "[1 1 1] done after 1"},
		"on another node":         {leaders: []int32{2, 2, 2}, preferred: active, want: "[1 1 1] done after 1"},
		"split, declined":         {leaders: []int32{1, 2, 2}, preferred: active, declines: true, want: "[1 2 2] waits after 3"},
		"another node, declined":  {leaders: []int32{2, 2, 2}, preferred: active, declines: true, want: "[2 2 2] warns after 1"},
		"another node, no answer": {leaders: []int32{2, 2, 2}, preferred: active, declines: true, failure: io.EOF, want: "[2 2 2] waits after 3"},
		"another node, lagging":   {leaders: []int32{2, 2, 2}, preferred: active, lags: true, want: "[2 2 2] warns after 0"},
		"another node, drained": {
			leaders: []int32{2, 2, 2}, preferred: adminapi.Node{ID: 1, Up: true, State: adminapi.NodeDrained}, want: "[2 2 2] warns after 0",
		},
		"split, down":      {leaders: []int32{2, 3, 2}, preferred: adminapi.Node{ID: 1}, want: "[2 3 2] waits after 0"},
		"one election":     {leaders: []int32{1, -1, 1}, preferred: active, want: "[1 -1 1] waits after 0"},
		"all in elections": {leaders: []int32{-1, -1, -1}, preferred: active, want: "[-1 -1 -1] waits after 0"},
		"unavailable":      {leaders: []int32{-1, -1, -1}, preferred: adminapi.Node{ID: 1}, want: "[-1 -1 -1] warns after 0"},
	} {
		var stderr strings.Builder
		leaders, requests := slices.Clone(test.leaders), 0
		g := gatherer{reporter: cmdutil.Env{Err: &stderr}.Reporter(), topics: []string{"t"}, elected: map[string]bool{}}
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
