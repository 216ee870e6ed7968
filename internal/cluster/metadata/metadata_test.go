package metadata

import (
	"bytes"
	"encoding/binary"
	"errors"
	"flag"
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"github.com/oncemq/oncemq/internal/base/settings"
	"github.com/oncemq/oncemq/internal/kafka/batch"
)

var seeds = flag.Int("meta.seeds", 5, "number of random command sequences in TestDeterminism")

func must(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// number returns the ID with the value n.
func number(n uint64) (id ID) {
	binary.BigEndian.PutUint64(id[8:], n)
	return id
}

// TestDataDriven runs the scripts in testdata.
func TestDataDriven(t *testing.T) {
	datadriven.Walk(t, "testdata", func(t *testing.T, path string) {
		s := New()
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			tc := testCase{t, d}
			switch d.Cmd {
			case "show":
				return show(s.View())
			case "deleted":
				return tc.deleted(s.View())
			case "reload":
				text := s.AppendTo(nil)
				parsed, err := Parse(text)
				must(t, err)
				s = parsed
				return string(text) + "\n"
			case "raw":
				kind := binary.BigEndian.AppendUint16(nil, uint16(tc.number("type", 0)))
				return outcome(s.Apply(append(kind, d.Input...)))
			}
			return outcome(s.Apply(Encode(tc.command())))
		})
	})
}

// testCase reads the arguments of one script command.
type testCase struct {
	t *testing.T
	d *datadriven.TestData
}

func (s testCase) text(key, otherwise string) string {
	for _, arg := range s.d.CmdArgs {
		if arg.Key == key {
			return strings.Trim(strings.Join(arg.Vals, ","), "'")
		}
	}
	return otherwise
}

func (s testCase) number(key string, otherwise uint64) uint64 {
	text := s.text(key, "")
	if text == "" {
		return otherwise
	}
	base := 10
	if key == "id" || key == "nonce" {
		base = 16
	}
	n, err := strconv.ParseUint(text, base, 64)
	must(s.t, err)
	return n
}

func (s testCase) command() Command {
	switch s.d.Cmd {
	case "cluster":
		return &CreateCluster{ID: number(s.number("id", 0)), FirstProducerIDBlock: uint32(s.number("first", 0))}
	case "start":
		return &RegisterNode{
			Node: int32(s.number("node", 0)), Nonce: number(s.number("nonce", 0)),
			Host: s.text("host", "h"), Port: int32(s.number("port", 9092)), Rack: s.text("rack", ""),
		}
	case "create":
		return &CreateTopic{
			Name: s.text("name", ""), ID: number(s.number("id", 0)), Partitions: s.partitions(),
			Rules: uint16(s.number("rules", 1)), ProducerIDFloor: uint32(s.number("floor", 0)),
			AfterDeletion: s.number("after", 0) > 0, DeletedSince: int64(s.number("since", 0)),
			Settings: s.change().Set,
		}
	case "alter":
		return &AlterTopic{Name: s.text("name", ""), ID: number(s.number("id", 0)), Change: s.change()}
	case "nodes":
		return &AlterNodes{Node: int32(s.number("node", 0)), Change: s.change()}
	case "grow":
		return &AddPartitions{
			Name: s.text("name", ""), ID: number(s.number("id", 0)), From: int(s.number("from", 0)), Partitions: s.partitions(),
		}
	case "delete":
		return &DeleteTopic{Name: s.text("name", ""), ID: number(s.number("id", 0)), Time: int64(s.number("time", 0))}
	}
	s.d.Fatalf(s.t, "unknown command")
	return nil
}

// deleted prints the deletion times of the given names, and which of the first Raft groups are
// deleted.
func (s testCase) deleted(v *View) string {
	return showDeleted(v, s.number("groups", 0), strings.Split(s.text("names", ""), ",")...)
}

func showDeleted(v *View, groups uint64, names ...string) string {
	text := ""
	for _, name := range names {
		at, ok := v.DeletedAt(name)
		text += fmt.Sprintf("%s: %d %t\n", name, at, ok)
	}
	text += "groups:"
	for g := range groups {
		if v.GroupDeleted(g) {
			text += fmt.Sprintf(" %d", g)
		}
	}
	return text + "\n"
}

// partitions parses an assignment: "1,2/2,1" is two partitions with two replicas, and "-" a
// partition without any.
func (s testCase) partitions() [][]int32 {
	text := s.text("replicas", "")
	if text == "" {
		return nil
	}
	var list [][]int32
	for part := range strings.SplitSeq(text, "/") {
		var replicas []int32
		for id := range strings.SplitSeq(strings.Trim(part, "-"), ",") {
			if n, err := strconv.Atoi(id); err == nil {
				replicas = append(replicas, int32(n))
			}
		}
		list = append(list, replicas)
	}
	return list
}

func outcome(r Result, err error) string {
	switch {
	case err != nil && !errors.Is(err, ErrNewerVersion):
		return fmt.Sprintf("unexpected error: %v\n", err)
	case err != nil:
		return fmt.Sprintf("error: %v\n", err)
	case r.Rejected != nil:
		return fmt.Sprintf("rejected: %v\n", r.Rejected)
	case r.Topic != nil:
		return "topic " + showTopic(r.Topic)
	case r.Deleted != nil:
		return "deleted " + showTopic(r.Deleted)
	case r.ProducerIDBlock != 0:
		return fmt.Sprintf("producer ID block %d\n", r.ProducerIDBlock)
	}
	return "ok\n"
}

func showTopic(t *Topic) string {
	text := fmt.Sprintf("%s %x rules=%d floor=%d", t.Name, t.ID, t.Rules, t.ProducerIDFloor)
	if set := settings.WithoutEarlierDefaults(t.Settings); len(set) > 0 {
		text += fmt.Sprintf(" %v", set)
	}
	text += ":"
	for _, p := range t.Partitions {
		text += fmt.Sprintf(" %d%v", p.Group, p.Replicas)
	}
	return text + "\n"
}

func show(v *View) string {
	text := "no cluster\n"
	if id, ok := v.Cluster(); ok {
		text = fmt.Sprintf("cluster %x\n", id)
	}
	text += "brokers:"
	for _, b := range v.Brokers() {
		text += fmt.Sprintf(" %d=%s:%d", b.ID, b.Host, b.Port)
		if b.Rack != "" {
			text += "@" + b.Rack
		}
	}
	for node := range int32(4) {
		if set := v.Settings(node); len(set) > 0 {
			text += fmt.Sprintf("\nsettings of %d: %v", node, set)
		}
	}
	text += "\ntopics:"
	for _, t := range v.All() {
		text += " " + t.Name
	}
	return text + "\n"
}

func TestTopicNames(t *testing.T) {
	for _, good := range []string{"a", "A.b_c-9", "azAZ09", "...", "-", "_", strings.Repeat("x", 249)} {
		if err := CheckTopicName(good); err != nil {
			t.Errorf("%q: %v", good, err)
		}
	}
	for _, bad := range []string{"", ".", "..", strings.Repeat("x", 250), "a b", "a/b", "ä", "a\x00", "a\xff", "a:b", "a\n"} {
		if err := CheckTopicName(bad); !errors.Is(err, ErrInvalidName) {
			t.Errorf("%q: %v", bad, err)
		}
	}
}

func TestHosts(t *testing.T) {
	for _, good := range []string{"h", "!~", "::1", strings.Repeat("x", 255)} {
		if err := CheckHost(good); err != nil {
			t.Errorf("%q: %v", good, err)
		}
	}
	for _, bad := range []string{"", " ", "a b", "a\x7f", "\u00e4", strings.Repeat("x", 256)} {
		if err := CheckHost(bad); err == nil {
			t.Errorf("CheckHost(%q) = nil, want an error", bad)
		}
	}
}

// compareNames matches strings.Compare on names with '.' replaced by '_'.
func TestCompareNames(t *testing.T) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range 20_000 {
		draw := func() string {
			b := make([]byte, rng.IntN(4))
			for i := range b {
				b[i] = "._-aZ9^`"[rng.IntN(8)]
			}
			return string(b)
		}
		a, b := draw(), draw()
		want := strings.Compare(strings.ReplaceAll(a, ".", "_"), strings.ReplaceAll(b, ".", "_"))
		if got := compareNames(a, b); got != want {
			t.Fatalf("compareNames(%q, %q) = %d, want %d", a, b, got, want)
		}
	}
}

// randomCommand returns a command that is usually, but not always, valid.
func randomCommand(rng *rand.Rand, v *View) Command {
	switch rng.IntN(20) {
	case 0:
		return &CreateCluster{ID: number(rng.Uint64N(3)), FirstProducerIDBlock: rng.Uint32N(5)}
	case 1, 2, 3, 4:
		return &RegisterNode{Node: rng.Int32N(6), Nonce: number(rng.Uint64N(40)), Host: "h", Port: 1 + rng.Int32N(9)}
	case 5, 6:
		d := &DeleteTopic{Name: "a", ID: number(rng.Uint64N(1000)), Time: rng.Int64N(1000)}
		if all := v.All(); len(all) > 0 {
			t := all[rng.IntN(len(all))]
			d.Name = t.Name
			if rng.IntN(5) > 0 {
				d.ID = t.ID
			}
		}
		return d
	case 7, 8:
		return &AlterNodes{Node: rng.Int32N(7), Change: randomChange(rng)}
	case 9, 10, 11, 12:
		all := v.All()
		if len(all) == 0 {
			return &AlterTopic{Name: "a", ID: number(1), Change: randomChange(rng)}
		}
		t := all[rng.IntN(len(all))]
		if rng.IntN(2) == 0 {
			return &AlterTopic{Name: t.Name, ID: t.ID, Change: randomChange(rng)}
		}
		return &AddPartitions{
			Name: t.Name, ID: t.ID, From: len(t.Partitions) - rng.IntN(4)/3, Partitions: [][]int32{{1 + rng.Int32N(5)}, {1}}[:rng.IntN(3)],
		}
	}
	c := &CreateTopic{ID: number(rng.Uint64N(1000)), Rules: 1, ProducerIDFloor: rng.Uint32N(3), AfterDeletion: rng.IntN(3) == 0}
	for range 1 + rng.IntN(3) {
		c.Name += string("ab._"[rng.IntN(4)])
	}
	for range rng.IntN(4) {
		c.Partitions = append(c.Partitions, []int32{1 + rng.Int32N(5)})
	}
	return c
}

// Two nodes apply the same commands, and one occasionally restarts from a snapshot. Their results
// and states are identical, no producer ID block or Raft group is allocated twice, rejected
// commands change nothing, and views are immutable.
func TestDeterminism(t *testing.T) {
	for seed := range uint64(*seeds) {
		rng := rand.New(rand.NewPCG(seed, 1))
		one, two := New(), New()
		blocks, groups := map[uint32]RegisterNode{}, map[uint64]ID{}
		var views []*View
		var shown []string
		for step := range 400 {
			c := randomCommand(rng, one.View())
			before := one.AppendTo(nil)
			r, err := one.Apply(Encode(c))
			must(t, err)
			again, err := two.Apply(Encode(c))
			must(t, err)
			text := one.AppendTo(nil)
			if outcome(r, nil) != outcome(again, nil) || !bytes.Equal(text, two.AppendTo(nil)) {
				t.Fatalf("seed %d step %d: %+v\n%s\n%s\nthen\n%s\n%s", seed, step, c, outcome(r, nil), outcome(again, nil), text, two.AppendTo(nil))
			}
			if r.Rejected != nil && !bytes.Equal(before, text) {
				t.Fatalf("seed %d step %d: rejected command %+v changed the state", seed, step, c)
			}
			if rng.IntN(10) == 0 {
				two, err = Parse(text)
				must(t, err)
				if two.partitions != one.partitions {
					t.Fatalf("seed %d: partitions after a restart = %d, want %d", seed, two.partitions, one.partitions)
				}
			}
			if r.ProducerIDBlock != 0 {
				start := *c.(*RegisterNode)
				if first, given := blocks[r.ProducerIDBlock]; given && (first.Node != start.Node || first.Nonce != start.Nonce) {
					t.Fatalf("seed %d step %d: producer ID block %d allocated to both %+v and %+v", seed, step, r.ProducerIDBlock, first, start)
				}
				blocks[r.ProducerIDBlock] = start
			}
			if r.Topic != nil {
				checkTopic(t, one.View(), r.Topic)
				for _, p := range r.Topic.Partitions {
					if other, given := groups[p.Group]; given && other != r.Topic.ID {
						t.Fatalf("seed %d step %d: Raft group %d allocated to both %x and %x", seed, step, p.Group, other, r.Topic.ID)
					}
					groups[p.Group] = r.Topic.ID
				}
			}
			views, shown = append(views, one.View()), append(shown, show(one.View())+showDeleted(one.View(), 64, "a", "b", "ab", "_"))
		}
		for i, v := range views {
			if show(v)+showDeleted(v, 64, "a", "b", "ab", "_") != shown[i] {
				t.Fatalf("seed %d: view %d has changed", seed, i)
			}
		}
		if len(blocks) < 5 || len(groups) < 20 {
			t.Fatalf("seed %d: only %d producer ID blocks and %d Raft groups were allocated", seed, len(blocks), len(groups))
		}
	}
}

func checkTopic(t *testing.T, v *View, topic *Topic) {
	t.Helper()
	byName, ok := v.ByName(topic.Name)
	byID, ok2 := v.ByID(topic.ID)
	if !ok || !ok2 || byName != topic || byID != topic || !slices.Contains(v.All(), topic) {
		t.Fatalf("topic %q is not in the view", topic.Name)
	}
	if err := v.CheckNewTopic(topic.Name); !errors.Is(err, ErrTopicExists) {
		t.Fatalf("CheckNewTopic(%q) = %v, want ErrTopicExists", topic.Name, err)
	}
	if other := strings.ReplaceAll(topic.Name, ".", "_"); other != topic.Name {
		if err := v.CheckNewTopic(other); !errors.Is(err, ErrInvalidName) {
			t.Fatalf("CheckNewTopic(%q) while %q exists = %v, want ErrInvalidName", other, topic.Name, err)
		}
		if _, ok := v.ByName(other); ok {
			t.Fatalf("ByName(%q) found %q", other, topic.Name)
		}
	}
	if !slices.IsSortedFunc(v.All(), func(a, b *Topic) int { return compareNames(a.Name, b.Name) }) {
		t.Fatal("topics are not in order")
	}
}

// With thousands of topics, views that share chunks behave like one sorted list, and old views do
// not change.
func TestManyTopics(t *testing.T) {
	const n = 20 * chunkMax
	s := newCluster(t)
	rng := rand.New(rand.NewPCG(1, 1))
	var names []string
	var old []*View
	for i := range n {
		name := fmt.Sprintf("%c%x", "ab."[i%3], rng.Uint64())
		if i > n/2 {
			name = fmt.Sprintf("sorted-%08d", i) // always sorts last
		}
		names = append(names, name)
		apply(t, s, &CreateTopic{Name: name, ID: number(rng.Uint64()), Partitions: [][]int32{{1}}})
		if i%500 == 0 {
			old = append(old, s.View())
		}
	}
	parsed, err := Parse(s.AppendTo(nil))
	must(t, err)
	for i, v := range append(old, s.View(), parsed.View()) {
		have := names[:min(500*i+1, n)]
		if i >= len(old) {
			have = names
		}
		all := v.All()
		if len(all) != len(have) {
			t.Fatalf("view %d has %d topics, want %d", i, len(all), len(have))
		}
		for _, name := range have {
			topic, ok := v.ByName(name)
			if !ok || topic.Name != name {
				t.Fatalf("view %d: topic %s is not found", i, name)
			}
			if other, ok := v.ByID(topic.ID); !ok || other != topic {
				t.Fatalf("view %d: topic %s is not found by ID", i, name)
			}
		}
		if _, ok := v.ByName("never-made"); ok {
			t.Fatal("ByName found a topic that was never created")
		}
		if !slices.IsSortedFunc(all, func(a, b *Topic) int { return compareNames(a.Name, b.Name) }) {
			t.Fatalf("view %d is not in order", i)
		}
		for _, chunk := range v.names.chunks {
			if len(chunk) == 0 || len(chunk) > chunkMax {
				t.Fatalf("view %d has a chunk of %d topics", i, len(chunk))
			}
		}
	}
}

// The topic order does not depend on the order of creation, and snapshots round-trip.
func TestSnapshotIsCanonical(t *testing.T) {
	names := []string{"a", "b", "c", "d", "e", "f", "a.", "-"}
	var first []string
	for seed := range uint64(20) {
		s := newCluster(t)
		rng := rand.New(rand.NewPCG(seed, 1))
		for _, i := range rng.Perm(len(names)) {
			apply(t, s, &CreateTopic{Name: names[i], ID: number(uint64(100 - i)), Partitions: [][]int32{{1}}})
		}
		var got []string
		for _, topic := range s.View().All() {
			got = append(got, topic.Name)
		}
		if first == nil {
			first = got
		}
		if !slices.Equal(got, first) {
			t.Fatalf("seed %d: topics = %v, want %v", seed, got, first)
		}
		parsed, err := Parse(s.AppendTo([]byte(nil)))
		must(t, err)
		if !bytes.Equal(parsed.AppendTo(nil), s.AppendTo(nil)) {
			t.Fatal("round trip changed the state")
		}
	}
}

func newCluster(t testing.TB) *State {
	t.Helper()
	s := New()
	apply(t, s, &CreateCluster{ID: number(1), FirstProducerIDBlock: 1})
	apply(t, s, &RegisterNode{Node: 1, Nonce: number(1), Host: "h", Port: 1})
	return s
}

func apply(t testing.TB, s *State, c Command) Result {
	t.Helper()
	r, err := s.Apply(Encode(c))
	must(t, err)
	must(t, r.Rejected)
	return r
}

func TestApplyEnforcesLimits(t *testing.T) {
	partitions := func(n int) [][]int32 { return slices.Repeat([][]int32{{1}}, n) }
	s := newCluster(t)
	id := uint64(10)
	create := func(n int) error {
		id++
		r, err := s.Apply(Encode(&CreateTopic{Name: fmt.Sprint("t", id), ID: number(id), Partitions: partitions(n)}))
		must(t, err)
		return r.Rejected
	}
	if err := create(PartitionsPerTopicMax + 1); !errors.Is(err, ErrInvalidPartitions) {
		t.Fatalf("topic above the limit: %v, want ErrInvalidPartitions", err)
	}
	must(t, create(PartitionsPerTopicMax))
	s.partitions = PartitionsMax - 1
	if err := create(2); !errors.Is(err, ErrInvalidPartitions) {
		t.Fatalf("cluster above the limit: %v, want ErrInvalidPartitions", err)
	}
	must(t, create(1))

	for n := int32(2); n <= NodesMax; n++ {
		apply(t, s, &RegisterNode{Node: n, Nonce: number(uint64(n)), Host: "h", Port: 1})
	}
	r, err := s.Apply(Encode(&RegisterNode{Node: NodesMax + 1, Nonce: number(1), Host: "h", Port: 1}))
	must(t, err)
	if !errors.Is(r.Rejected, ErrInvalidNode) || !strings.Contains(r.Rejected.Error(), fmt.Sprintf("would be number %d,", NodesMax+1)) {
		t.Fatalf("too many nodes: %v, want ErrInvalidNode", r.Rejected)
	}
}

func TestProducerIDBlocksExhausted(t *testing.T) {
	text := string(newCluster(t).AppendTo(nil))
	text = strings.Replace(text, `"next_start_number":2`, fmt.Sprintf(`"next_start_number":%d`, ProducerIDBlockMax), 1)
	s, err := Parse([]byte(text))
	must(t, err)
	if r := apply(t, s, &RegisterNode{Node: 1, Nonce: number(2), Host: "h", Port: 1}); r.ProducerIDBlock != ProducerIDBlockMax {
		t.Fatalf("ProducerIDBlock = %d, want ProducerIDBlockMax", r.ProducerIDBlock)
	}
	r, err := s.Apply(Encode(&RegisterNode{Node: 1, Nonce: number(3), Host: "h", Port: 1}))
	must(t, err)
	if !errors.Is(r.Rejected, ErrProducerIDBlocksExhausted) {
		t.Fatalf("Rejected = %v, want ErrProducerIDBlocksExhausted", r.Rejected)
	}
	// The exhausted state can still be parsed.
	_, err = Parse(s.AppendTo(nil))
	must(t, err)
}

// Parse rejects a snapshot that no sequence of commands could produce.
func TestParseRejectsInvalidState(t *testing.T) {
	s := newCluster(t)
	apply(t, s, &RegisterNode{Node: 2, Nonce: number(2), Host: "h", Port: 1})
	apply(t, s, &CreateTopic{Name: "a", ID: number(7), Partitions: [][]int32{{1}, {1}}})
	apply(t, s, &CreateTopic{Name: "b", ID: number(8), Partitions: [][]int32{{1}}})
	good := string(s.AppendTo(nil))
	for name, change := range map[string][2]string{
		"unknown field":       {`"rules"`, `"laws"`},
		"trailing bytes":      {`"deleted_groups":[]}`, `"deleted_groups":[]} 1`},
		"truncated":           {`"deleted_groups":[]}`, `"deleted_groups":[]`},
		"no cluster":          {`"cluster":"00000000000000000000000000000001"`, `"cluster":"00000000000000000000000000000000"`},
		"unallocated block":   {`"start_number":2`, `"start_number":3`},
		"duplicate block":     {`"start_number":2`, `"start_number":1`},
		"block 0":             {`"start_number":2`, `"start_number":0`},
		"next block 0":        {`"next_start_number":3`, `"next_start_number":0`},
		"next block too high": {`"next_start_number":3`, `"next_start_number":2147483649`},
		"nodes not in order":  {`"id":2,`, `"id":1,`},
		"bad port":            {`"port":1`, `"port":0`},
		"unallocated group":   {`"group":3`, `"group":4`},
		"group twice":         {`"group":3`, `"group":1`},
		"group 0":             {`"group":3`, `"group":0`},
		"next group too high": {`"next_group":4`, `"next_group":18446744073709551615`},
		"topics not in order": {`"name":"b"`, `"name":"A"`},
		"topic twice":         {`"name":"b"`, `"name":"a"`},
		"bad name":            {`"name":"b"`, `"name":"b/"`},
		"topic ID twice":      {`00000000000000000000000000000008`, `00000000000000000000000000000007`},
		"topic ID 0":          {`00000000000000000000000000000008`, `00000000000000000000000000000000`},
		"unknown node":        {`"replicas":[1]`, `"replicas":[9]`},
		"no replicas":         {`"replicas":[1]`, `"replicas":[]`},
		"no partitions":       {`"partitions":[{"group":3,"replicas":[1]}]`, `"partitions":[]`},
	} {
		text := strings.Replace(good, change[0], change[1], 1)
		if text == good {
			t.Fatalf("%s: nothing to change in %s", name, good)
		}
		_, err := Parse([]byte(text))
		if err == nil {
			t.Errorf("%s: Parse accepted %s", name, text)
		}
		if newer := slices.Contains([]string{"unknown field", "trailing bytes", "truncated"}, name); errors.Is(err, ErrNewerVersion) != newer {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestProducerIDs(t *testing.T) {
	var ids ProducerIDs
	if id, ok := ids.Next(); ok || id != -1 {
		t.Fatalf("Next = %d without a block", id)
	}
	ids.Use(3)
	for want := range batch.ProducerID(3) {
		if id, ok := ids.Next(); !ok || id != 3<<32|want {
			t.Fatalf("Next = %d, %t, want the block's next ID", id, ok)
		}
	}
	// Leave one ID in the block.
	ids.state.Store(3<<remainingBits | 1)
	if id, ok := ids.Next(); !ok || id != 4<<32-1 {
		t.Fatalf("Next = %d, %t, want the block's last ID", id, ok)
	}
	for range 3 {
		if id, ok := ids.Next(); ok {
			t.Fatalf("Next = %d after the block was used up", id)
		}
	}
	for _, used := range []uint32{3, 2, 0, ProducerIDBlockMax + 1} {
		func() {
			defer func() {
				if text := fmt.Sprint(recover()); !strings.HasPrefix(text, "BUG: ") {
					t.Errorf("Use(%d) after Use(3): %s, want a BUG panic", used, text)
				}
			}()
			ids.Use(used)
		}()
	}
	ids.Use(ProducerIDBlockMax)
	if id, ok := ids.Next(); !ok || id != ProducerIDBlockMax<<32 {
		t.Fatalf("Next = %d, %t, want the block's next ID", id, ok)
	}
}

func FuzzApply(f *testing.F) {
	rng := rand.New(rand.NewPCG(1, 1))
	for range 20 {
		f.Add(Encode(randomCommand(rng, New().View())))
	}
	f.Add([]byte{})
	f.Add([]byte{0, 3, 'n', 'u', 'l', 'l'})
	f.Fuzz(func(t *testing.T, command []byte) {
		s := newCluster(t)
		before := s.AppendTo(nil)
		r, err := s.Apply(command)
		if err != nil && !errors.Is(err, ErrNewerVersion) {
			t.Fatalf("Apply = %v, want nil or ErrNewerVersion", err)
		}
		text := s.AppendTo(nil)
		if (err != nil || r.Rejected != nil) && !bytes.Equal(before, text) {
			t.Fatalf("a rejected command changed the state to %s", text)
		}
		parsed, err := Parse(text)
		must(t, err)
		if !bytes.Equal(parsed.AppendTo(nil), text) {
			t.Fatal("round trip changed the state")
		}
		if c, err := Decode(command); err == nil {
			again, err := Decode(Encode(c))
			must(t, err)
			if !bytes.Equal(Encode(again), Encode(c)) {
				t.Fatal("encoding is not stable")
			}
		}
	})
}

func FuzzParse(f *testing.F) {
	s := newCluster(f)
	f.Add(New().AppendTo(nil))
	apply(f, s, &CreateTopic{Name: "a", ID: number(7), Partitions: [][]int32{{1}, {1}}})
	f.Add(s.AppendTo(nil))
	f.Add([]byte("null"))
	f.Fuzz(func(t *testing.T, src []byte) {
		s, err := Parse(src)
		if err != nil {
			return
		}
		text := s.AppendTo(nil)
		again, err := Parse(text)
		must(t, err)
		if !bytes.Equal(again.AppendTo(nil), text) {
			t.Fatal("round trip changed the state")
		}
		rng := rand.New(rand.NewPCG(1, 1))
		for range 10 {
			c := Encode(randomCommand(rng, s.View()))
			if a, b := outcome(s.Apply(c)), outcome(again.Apply(c)); a != b {
				t.Fatalf("%s differs from %s", a, b)
			}
		}
	})
}

// manyTopics returns a cluster with n topics, taking a view after each.
func manyTopics(b testing.TB, n int) *State {
	s := newCluster(b)
	for i := range n {
		apply(b, s, &CreateTopic{Name: fmt.Sprintf("topic-%07d", i*7919%n), ID: number(uint64(i*104729%n + 1)), Partitions: [][]int32{{1}}})
		_ = s.View()
	}
	return s
}

func BenchmarkCreate10000Topics(b *testing.B) {
	for b.Loop() {
		manyTopics(b, 10_000)
	}
}

func BenchmarkCreateWith10000Topics(b *testing.B) {
	s := manyTopics(b, 10_000)
	command := Encode(&CreateTopic{Name: "one-more", ID: number(1 << 40), Partitions: [][]int32{{1}}})
	before := *s
	b.ReportAllocs()
	for b.Loop() {
		*s = before
		if r, err := s.Apply(command); err != nil || r.Rejected != nil {
			b.Fatal(err, r.Rejected)
		}
	}
}

func BenchmarkByName(b *testing.B) {
	v := manyTopics(b, 10_000).View()
	b.ReportAllocs()
	for b.Loop() {
		if _, ok := v.ByName("topic-0001234"); !ok {
			b.Fatal("not found")
		}
	}
}

func BenchmarkByID(b *testing.B) {
	v := manyTopics(b, 10_000).View()
	b.ReportAllocs()
	for b.Loop() {
		if _, ok := v.ByID(number(77)); !ok {
			b.Fatal("not found")
		}
	}
}

func BenchmarkParse10000Topics(b *testing.B) {
	text := manyTopics(b, 10_000).AppendTo(nil)
	b.SetBytes(int64(len(text)))
	for b.Loop() {
		if _, err := Parse(text); err != nil {
			b.Fatal(err)
		}
	}
}

func BenchmarkProducerIDs(b *testing.B) {
	var ids ProducerIDs
	ids.Use(1)
	b.ReportAllocs()
	for b.Loop() {
		ids.Next()
	}
}
