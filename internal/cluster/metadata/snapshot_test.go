package metadata

import (
	"bytes"
	"errors"
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/oncemq/oncemq/internal/security/acl"
	"github.com/oncemq/oncemq/internal/security/quota"
)

// checkParse checks that a snapshot round-trips if want is set, and is rejected otherwise.
func checkParse(t *testing.T, what, text string, want bool) {
	t.Helper()
	s, err := Parse([]byte(text))
	switch {
	case (err == nil) != want:
		t.Errorf("%s: %v", what, err)
	case want && !bytes.Equal(s.AppendTo(nil), []byte(text)):
		t.Errorf("%s: round trip changed the state", what)
	}
}

// A snapshot without a cluster ID must be empty.
func TestParseWithoutCluster(t *testing.T) {
	empty := string(New().AppendTo(nil))
	checkParse(t, "nothing", empty, true)
	for _, change := range [][2]string{
		{`"next_start_number":0`, `"next_start_number":1`},
		{`"next_group":1`, `"next_group":2`},
		{`"nodes":[]`, `"nodes":[{"id":1,"host":"h","port":1,"nonce":"00000000000000000000000000000001","start_number":1}]`},
		{`"topics":[]`, `"topics":[{"name":"a","id":"00000000000000000000000000000001","rules":1,"floor":0,"partitions":[]}]`},
		{`"deleted":[]`, `"deleted":[{"name":"a","id":"00000000000000000000000000000001","time":1}]`},
		{`"deleted_before":0`, `"deleted_before":1`},
		{`"deleted_groups":[]`, `"deleted_groups":[{"first":1,"last":1}]`},
	} {
		checkParse(t, change[1], strings.Replace(empty, change[0], change[1], 1), false)
	}
}

// A state at its limits can be parsed, and one beyond them cannot.
func TestParseEnforcesLimits(t *testing.T) {
	s := newCluster(t)
	groups := strings.Replace(string(s.AppendTo(nil)), `"deleted_groups":[]`, `"deleted_groups":[{"first":1,"last":4611686018427387903}]`, 1)
	checkParse(t, "maximum Raft group ID", strings.Replace(groups, `"next_group":1`, `"next_group":4611686018427387904`, 1), true)
	groups = strings.Replace(groups, "427387903}", "427387904}", 1)
	checkParse(t, "Raft group ID too high", strings.Replace(groups, `"next_group":1`, `"next_group":4611686018427387905`, 1), false)

	for n := int32(2); n <= NodesMax; n++ {
		apply(t, s, &RegisterNode{Node: n, Nonce: number(uint64(n)), Host: "h", Port: 1})
	}
	text := string(s.AppendTo(nil))
	checkParse(t, "maximum node count", text, true)
	more := fmt.Sprintf(`,{"id":%d,"host":"h","port":1,"nonce":"%032x","start_number":%d}],"topics"`, NodesMax+1, 1, NodesMax+1)
	text = strings.Replace(text, `],"topics"`, more, 1)
	text = strings.Replace(text, fmt.Sprintf(`"next_start_number":%d`, NodesMax+1), fmt.Sprintf(`"next_start_number":%d`, NodesMax+2), 1)
	checkParse(t, "too many nodes", text, false)
}

func TestParseEnforcesPartitionLimits(t *testing.T) {
	topic := func(number byte, first uint64, n int) snapshotTopic {
		made := snapshotTopic{Name: fmt.Sprintf("t%03d", number), ID: ID{number}, Partitions: make([]snapshotPartition, n)}
		for i := range made.Partitions {
			made.Partitions[i] = snapshotPartition{Group: first + uint64(i), Replicas: []int32{1}}
		}
		return made
	}
	var full []snapshotTopic
	for i := range PartitionsMax / PartitionsPerTopicMax {
		full = append(full, topic(byte(i+1), uint64(i*PartitionsPerTopicMax+1), PartitionsPerTopicMax))
	}
	for what, c := range map[string]struct {
		topics    []snapshotTopic
		nextGroup uint64
		want      bool
	}{
		"no partition":                       {[]snapshotTopic{topic(1, 1, 0)}, 1, false},
		"topic at the limit":                 {full[:1], PartitionsPerTopicMax + 1, true},
		"topic above the limit":              {[]snapshotTopic{topic(1, 1, PartitionsPerTopicMax+1)}, PartitionsPerTopicMax + 2, false},
		"cluster at the limit":               {full, PartitionsMax + 1, true},
		"cluster above the limit":            {append(full, topic(200, PartitionsMax+1, 1)), PartitionsMax + 2, false},
		"one of many topics above the limit": {append(full[:5:5], topic(100, 5*PartitionsPerTopicMax+1, PartitionsPerTopicMax+1)), 6*PartitionsPerTopicMax + 2, false},
	} {
		b := snapshot{Cluster: ID{1}, NextProducerIDBlock: 2, NextGroup: c.nextGroup, Topics: c.topics}
		b.Nodes = []snapshotNode{{ID: 1, Host: "h", Port: 1, Nonce: ID{1}, ProducerIDBlock: 1}}
		if _, err := b.state(); (err == nil) != c.want {
			t.Errorf("%s: %v", what, err)
		}
	}
}

func TestParseErrorNamesProblem(t *testing.T) {
	s := newCluster(t)
	for i, name := range []string{"a", "b", "c"} {
		apply(t, s, &CreateTopic{Name: name, ID: number(uint64(i + 7)), Partitions: [][]int32{{1}}})
	}
	for _, c := range []struct{ old, changed, want string }{
		{`00000000000000000000000000000009`, `00000000000000000000000000000007`, `topics "a" and "c" have the same ID 00000000000000000000000000000007`},
		{`"name":"c"`, `"name":"B"`, `topics out of order: "B" after "b"`},
		{`"group":3`, `"group":2`, `groups 2 to 2 (deleted: false) cannot follow 2 to 2 (false)`},
		{`"next_group":4`, `"next_group":6`, `last Raft group is 3, but next is 6`},
		{`"start_number":1`, `"start_number":2`, `node 1 has producer ID block 2`},
	} {
		text := strings.Replace(string(s.AppendTo(nil)), c.old, c.changed, 1)
		if _, err := Parse([]byte(text)); err == nil || !strings.Contains(err.Error(), c.want) {
			t.Errorf("got %v, want %s", err, c.want)
		}
	}
}

// Decode distinguishes a truncated command from an unknown type.
func TestDecodeErrorNamesProblem(t *testing.T) {
	for _, c := range []struct {
		command []byte
		want    string
	}{
		{nil, "command of 0 bytes"},
		{[]byte{0}, "command of 1 bytes"},
		{[]byte{0, 99}, "unknown command type 99"},
		{[]byte{0, 4}, "command type 4: EOF"},
	} {
		if _, err := Decode(c.command); !errors.Is(err, ErrNewerVersion) || !strings.Contains(err.Error(), c.want) {
			t.Errorf("Decode(%x) = %v, want %s", c.command, err, c.want)
		}
	}
}

// State that a snapshot omits is lost only once the log is truncated, which few tests reach.
func TestSnapshotKeepsEveryField(t *testing.T) {
	c := newTestCluster(t, 3)
	c.create("kept", 1, 2, 3)
	mustCreate(t, c.State, "deleted", 1000, 1)
	mustDelete(t, c.State, "deleted", 1000, 1)
	c.ok(c.replaceDisk(3))
	c.ok(&AlterNodes{Node: 1, Change: Change{Set: Settings{"x": "1"}}})
	c.ok(&AlterGroup{"g", Change{Set: Settings{"x": "1"}}})
	c.ok(&AlterQuotas{[]quota.Change{{Entity: quota.Entity{User: quota.Part{Name: "a"}}, Rates: map[string]float64{"producer_byte_rate": 1}}}})
	c.ok(&AllocateBlocks{Owners: []ID{number(1)}})
	c.ok(&CreateFirstAdmin{*setPassword("admin", 1)})
	c.ok(&CreateACLs{[]acl.ACL{clusterACL("User:admin", acl.All, acl.Allow)}})
	c.ok(&SetACLMode{Mode: acl.Off})
	c.ok(&ResetMetadata{Forced: Forced{Replica: ReplicaID(1, 1), Term: 2, Index: 9}, Lost: []int32{2, 3}})

	parsed, err := Parse(c.AppendTo(nil))
	must(t, err)
	for _, part := range []any{parsed, parsed.view} {
		for field, value := range reflect.ValueOf(part).Elem().Fields() {
			if value.IsZero() {
				t.Errorf("%T.%s is zero after a snapshot: set it with a command above, and store it in snapshot.go", part, field.Name)
			}
		}
	}
}
