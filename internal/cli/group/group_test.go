package group

import (
	"errors"
	"fmt"
	"io"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"

	"github.com/oncemq/oncemq/internal/adminclient"
	"github.com/oncemq/oncemq/internal/cli/cmdutil"
)

func TestParseTopicPartitions(t *testing.T) {
	for text, want := range map[string]string{
		"": "[]", "a": "[{a []}]", "a:0": "[{a [0]}]", "a:2,0,2 b": "[{a [2 0 2]} {b []}]", "a:2147483647": "[{a [2147483647]}]",
	} {
		if got, err := parseTopicPartitions(strings.Fields(text)); err != nil || fmt.Sprint(got) != want {
			t.Errorf("%s: %v, %v, want %s", text, got, err, want)
		}
	}
	for _, text := range []string{":", ":1", "a:", "a:,", "a:1,", "a:-1", "a:x", "a:1:2", "a:2147483648", "a a", "a:0 b a:1"} {
		if got, err := parseTopicPartitions(strings.Fields(text)); err == nil {
			t.Errorf("ParseTopicPartitions(%s) = %v, want an error", text, got)
		}
	}
}

func TestParseGroupStates(t *testing.T) {
	if got, err := parseGroupStates([]string{"stable", "PREPARINGrebalance"}); err != nil || fmt.Sprint(got) != "[Stable PreparingRebalance]" {
		t.Errorf("%v, %v", got, err)
	}
	if got, err := parseGroupStates([]string{"Stable", "alive"}); err == nil || !strings.Contains(err.Error(), "Empty, Stable") {
		t.Errorf("%v, %v", got, err)
	}
}

// Each partition with a committed offset or a member is listed once, as is each member without
// partitions.
func TestDescribeGroupListsPartitionsAndIdleMembers(t *testing.T) {
	var committed kadm.OffsetResponses
	starts := adminclient.Results[adminclient.TopicPartition, adminclient.Start]{{Topic: "a"}: {Value: adminclient.Start{Offset: 5}}, {Topic: "a", Partition: 1}: {}}
	ends := make(adminclient.Results[adminclient.TopicPartition, int64])
	commit := func(topic string, partition int32, at int64) {
		committed.Add(kadm.OffsetResponse{Offset: kadm.Offset{Topic: topic, Partition: partition, At: at}})
	}
	end := func(topic string, partition int32, at int64, err error) {
		ends[adminclient.TopicPartition{Topic: topic, Partition: partition}] = adminclient.Result[int64]{Value: at, Err: err}
	}
	describe := func(name string, g adminclient.Group, committed kadm.OffsetResponses) adminclient.Group {
		g.Group = name
		g.SetPartitions(committed)
		g.SetLag(starts, ends)
		return g
	}
	reader := adminclient.Member{ID: "m1", Client: "c", Host: "/h"}
	reader.Assigned.Add("a", 0, 2)
	g := adminclient.Group{State: "Stable", ProtocolType: "consumer", Protocol: "range", Coordinator: 3,
		Members: []adminclient.Member{reader, {ID: "m2", Client: "\x1b[2J", Host: "/h"}}}
	commit("a", 0, 5)
	commit("a", 1, 12)
	commit("b", 0, -1)
	for partition, at := range []int64{8, 10, 4} {
		end("a", int32(partition), at, nil)
	}
	var out strings.Builder
	show := func(list ...adminclient.Group) string {
		out.Reset()
		if err := printDescribedGroups(cmdutil.Env{Out: &out, Err: io.Discard}, list, false); err != nil {
			t.Fatal(err)
		}
		return out.String()
	}
	want := `g: Stable, 2 members, protocol consumer/range, coordinator 3, lag 3
TOPIC  PARTITION  COMMITTED  END  LAG  CLIENT     HOST  MEMBER
a      0          5          8    3    c          /h    m1
a      1          12         10   0    -          -     -
a      2          -          4    -    c          /h    m1
b      0          -          ?    -    -          -     -
-      -          -          -    -    "\x1b[2J"  /h    m2
`
	if got := show(describe("g", g, committed)); got != want {
		t.Errorf("output:\n%swant:\n%s", got, want)
	}
	commit("a", 0, 1) // before the start offset
	want = strings.NewReplacer("lag 3", "lag 3, missed 4", " 5 ", " 1 ").Replace(want) +
		"missed: offsets 1 to 4 of a/0 were deleted before the group committed them\n"
	if got := show(describe("g", g, committed)); got != want {
		t.Errorf("output:\n%swant:\n%s", got, want)
	}
	commit("a", 0, 5)
	end("a", 1, 0, kerr.NotLeaderForPartition)
	if d := describe("g", g, committed); d.Lag != nil || d.Partitions[1].Lag != nil || *d.Partitions[0].Lag != 3 {
		t.Errorf("with an unknown end offset: group = %+v", d)
	}
	empty := describe("e", adminclient.Group{State: "Empty"}, nil)
	if got, want := show(empty, empty), "e: Empty, 0 members, coordinator 0, nothing committed\n"; got != want+"\n"+want || empty.Lag != nil {
		t.Errorf("output:\n%s", got)
	}
}

func TestFormatMembersTruncatesLongList(t *testing.T) {
	members := make([]adminclient.Member, 7)
	for i := range members {
		members[i] = adminclient.Member{ID: fmt.Sprint("m", i), Client: "c", Host: "/10.0.0.1"}
	}
	if got, want := formatMembers(members[:2]), "c at 10.0.0.1 (m0), c at 10.0.0.1 (m1)"; got != want {
		t.Errorf("formatMembers() = %q, want %q", got, want)
	}
	if got := formatMembers(members); !strings.HasSuffix(got, "(m4), 2 more") {
		t.Errorf("%q", got)
	}
}

func TestCoordinatorNotAvailableIsExplained(t *testing.T) {
	if err := adminclient.Simplify(&kadm.ShardErrors{Errs: []kadm.ShardError{{Err: kerr.CoordinatorNotAvailable}}}); !errors.Is(err, adminclient.ErrNoCoordinator) {
		t.Errorf("error = %v, want %v", err, adminclient.ErrNoCoordinator)
	}
}
