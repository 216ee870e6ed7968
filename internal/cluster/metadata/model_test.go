package metadata

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"testing"

	"pgregory.net/rapid"
)

// model is a naive reimplementation of State, with linear searches and without limits or error
// texts.
type model struct {
	cluster   ID
	nextBlock uint32
	nextGroup uint64
	nodes     map[int32]modelNode
	topics    []*Topic
	deleted   []modelDeletion // never evicted
	settings  map[int32]Settings
}

type modelNode struct {
	nonce ID
	block uint32
	at    string
}

type modelDeletion struct {
	topic *Topic
	time  int64
}

func newModel() *model {
	return &model{nextGroup: 1, nodes: map[int32]modelNode{}, settings: map[int32]Settings{}}
}

// apply returns the result that State.Apply must return.
func (m *model) apply(command Command) Result {
	if c, ok := command.(*CreateCluster); ok {
		switch {
		case m.cluster != ID{}:
			return Result{Rejected: ErrClusterExists}
		case c.ID == ID{} || c.FirstProducerIDBlock == 0:
			return Result{Rejected: ErrInvalidCluster}
		}
		m.cluster, m.nextBlock = c.ID, c.FirstProducerIDBlock
		return Result{}
	}
	if m.cluster == (ID{}) {
		return Result{Rejected: ErrNoCluster}
	}
	switch c := command.(type) {
	case *RegisterNode:
		return m.register(c)
	case *CreateTopic:
		return m.create(c)
	case *DeleteTopic:
		for i, t := range m.topics {
			if t.Name == c.Name && t.ID == c.ID {
				m.topics = slices.Delete(m.topics, i, i+1)
				m.deleted = append(m.deleted, modelDeletion{t, c.Time})
				return Result{Deleted: t}
			}
		}
		return Result{Rejected: ErrUnknownTopic}
	case *AlterNodes:
		if _, known := m.nodes[c.Node]; !known && c.Node != 0 {
			return Result{Rejected: ErrInvalidNode}
		}
		after, rejected := change(m.settings[c.Node], c.Change)
		if rejected == nil {
			m.settings[c.Node] = after
		}
		return Result{Rejected: rejected}
	case *AlterTopic:
		return m.replace(c.Name, c.ID, func(t *Topic) (rejected error) {
			t.Settings, rejected = change(t.Settings, c.Change)
			return rejected
		})
	case *AddPartitions:
		return m.replace(c.Name, c.ID, func(t *Topic) error { return m.grow(t, c) })
	}
	panic("unknown command")
}

// replace applies change to a copy of the topic, if the topic exists.
func (m *model) replace(name string, id ID, change func(*Topic) error) Result {
	for i, t := range m.topics {
		if t.Name == name && t.ID == id {
			changed := *t
			if rejected := change(&changed); rejected != nil {
				return Result{Rejected: rejected}
			}
			m.topics[i] = &changed
			return Result{Topic: &changed}
		}
	}
	return Result{Rejected: ErrUnknownTopic}
}

// change applies a Change one name at a time.
func change(old Settings, c Change) (Settings, error) {
	after := Settings{}
	for _, name := range []string{"x", "y", "z"} {
		value, was := old[name]
		if now, set := c.Set[name]; set {
			value, was = now, true
		} else if c.Replace || slices.Contains(c.Unset, name) {
			was = false
		}
		if was {
			after[name] = value
		}
		if value == "\n" {
			return nil, ErrInvalidSetting
		}
	}
	return after, nil
}

func (m *model) grow(t *Topic, c *AddPartitions) error {
	n := len(t.Partitions)
	if c.From != n || len(c.Partitions) == 0 {
		var last [][]int32 // possibly added by an earlier attempt
		for _, p := range t.Partitions[min(max(c.From, 0), n):] {
			last = append(last, p.Replicas)
		}
		if k := len(c.Partitions); c.From > 0 && k > 0 && k <= len(last) && fmt.Sprint(last[:k]) == fmt.Sprint(c.Partitions) {
			return nil
		}
		return ErrInvalidPartitions
	}
	for i, replicas := range c.Partitions {
		if _, known := m.nodes[replicas[0]]; !known {
			return ErrInvalidAssignment
		}
		t.Partitions = append(t.Partitions[:n+i:n+i], Partition{Group: m.nextGroup + uint64(i), Replicas: replicas})
	}
	m.nextGroup += uint64(len(c.Partitions))
	return nil
}

func (m *model) register(c *RegisterNode) Result {
	if n, ok := m.nodes[c.Node]; ok && n.nonce == c.Nonce {
		return Result{ProducerIDBlock: n.block}
	}
	if c.Node < 1 || c.Nonce == (ID{}) {
		return Result{Rejected: ErrInvalidNode}
	}
	at := fmt.Sprintf("%d=%s:%d", c.Node, c.Host, c.Port)
	if c.Rack != "" {
		at += "@" + c.Rack
	}
	m.nodes[c.Node] = modelNode{c.Nonce, m.nextBlock, at}
	m.nextBlock++
	return Result{ProducerIDBlock: m.nextBlock - 1}
}

func (m *model) create(c *CreateTopic) Result {
	flat := func(name string) string { return strings.ReplaceAll(name, ".", "_") }
	rejected := error(nil)
	for _, t := range m.topics {
		switch {
		case t.Name == c.Name && t.ID == c.ID:
			return Result{Topic: t}
		case t.Name == c.Name:
			rejected = ErrTopicExists
		case flat(t.Name) == flat(c.Name):
			rejected = ErrInvalidName
		}
	}
	sameID := func(t *Topic) bool { return t.ID == c.ID }
	switch {
	case c.Name == "." || c.Name == "..":
		rejected = ErrInvalidName
	case rejected != nil:
	case c.ID == ID{} || slices.ContainsFunc(m.topics, sameID) ||
		slices.ContainsFunc(m.deleted, func(d modelDeletion) bool { return sameID(d.topic) }):
		rejected = ErrInvalidTopicID
	case len(c.Partitions) == 0:
		rejected = ErrInvalidPartitions
	case c.Settings["x"] == "\n":
		rejected = ErrInvalidSetting
	default:
		for _, replicas := range c.Partitions {
			if _, known := m.nodes[replicas[0]]; !known {
				rejected = ErrInvalidAssignment
			}
		}
	}
	if rejected != nil {
		return Result{Rejected: rejected}
	}
	t := &Topic{Name: c.Name, ID: c.ID, Rules: c.Rules, ProducerIDFloor: c.ProducerIDFloor, Settings: c.Settings}
	after := c.AfterDeletion
	for i := len(m.deleted) - 1; i >= 0; i-- {
		if d := m.deleted[i]; d.topic.Name == c.Name {
			after = after || c.DeletedSince != 0 && d.time >= c.DeletedSince
			break
		}
	}
	if after && m.nextBlock > c.ProducerIDFloor {
		t.ProducerIDFloor = m.nextBlock
	}
	for _, replicas := range c.Partitions {
		t.Partitions = append(t.Partitions, Partition{Group: m.nextGroup, Replicas: replicas})
		m.nextGroup++
	}
	m.topics = append(m.topics, t)
	return Result{Topic: t}
}

// mismatch names the first difference between a view and the model, or returns "".
func (m *model) mismatch(v *View) string {
	if id, ok := v.Cluster(); id != m.cluster || ok != (m.cluster != ID{}) {
		return "the cluster"
	}
	brokers := ""
	for _, id := range slices.Sorted(maps.Keys(m.nodes)) {
		brokers += " " + m.nodes[id].at
	}
	if !strings.Contains(show(v), "brokers:"+brokers+"\n") {
		return "the brokers"
	}
	for node := range int32(5) {
		if !maps.Equal(v.Settings(node), m.settings[node]) {
			return fmt.Sprintf("the settings of node %d", node)
		}
	}
	if len(v.All()) != len(m.topics) {
		return "the number of topics"
	}
	for _, t := range m.topics {
		byName, ok := v.ByName(t.Name)
		byID, ok2 := v.ByID(t.ID)
		if !ok || !ok2 || byName != byID || showTopic(byName) != showTopic(t) {
			return "topic " + t.Name
		}
	}
	return m.deletionMismatch(v)
}

func (m *model) deletionMismatch(v *View) string {
	deleted := map[uint64]bool{}
	last := map[string]int64{}
	for _, d := range m.deleted {
		last[d.topic.Name] = d.time
		for _, p := range d.topic.Partitions {
			deleted[p.Group] = true
		}
		if _, ok := v.ByID(d.topic.ID); ok {
			return "the ID of a deleted topic"
		}
	}
	for group := range m.nextGroup + 3 {
		if v.GroupDeleted(group) != deleted[group] {
			return fmt.Sprintf("group %d", group)
		}
	}
	for _, t := range m.topics {
		_, was := last[t.Name]
		if at, ok := v.DeletedAt(t.Name); ok != was || at != last[t.Name] {
			return "the deletion of " + t.Name
		}
	}
	for name, want := range last {
		if at, ok := v.DeletedAt(name); !ok || at != want {
			return "the deletion of " + name
		}
	}
	return ""
}

// drawCommand draws a command that is likely to affect the state.
func drawCommand(t *rapid.T, m *model) Command {
	id := func() ID { return number(rapid.Uint64Range(0, 12).Draw(t, "id")) }
	names := []string{"a", "b", "a.b", "a_b", "c", "d", ".."}
	topic := func() (string, ID) {
		if len(m.topics) > 0 && rapid.IntRange(0, 3).Draw(t, "wrong") > 0 {
			topic := rapid.SampledFrom(m.topics).Draw(t, "topic")
			return topic.Name, topic.ID
		}
		return rapid.SampledFrom(names).Draw(t, "name"), id()
	}
	assignment := func() [][]int32 {
		return rapid.SliceOfN(rapid.Map(rapid.Int32Range(1, 3), func(n int32) []int32 { return []int32{n} }), 0, 4).Draw(t, "partitions")
	}
	set := func() Settings {
		return rapid.MapOfN(rapid.SampledFrom([]string{"x", "y", "z"}), rapid.SampledFrom([]string{"", "1", "2", "\n"}), 0, 2).Draw(t, "set")
	}
	switch rapid.SampledFrom([]string{
		"cluster", "start", "create", "create", "create", "create", "delete", "delete", "alter", "alter", "nodes", "grow", "grow",
	}).Draw(t, "command") {
	case "cluster":
		return &CreateCluster{ID: id(), FirstProducerIDBlock: rapid.Uint32Range(0, 3).Draw(t, "first")}
	case "start":
		return &RegisterNode{Node: rapid.Int32Range(0, 3).Draw(t, "node"), Nonce: id(), Host: "h",
			Port: rapid.Int32Range(1, 2).Draw(t, "port"), Rack: rapid.SampledFrom([]string{"", "a", "b c"}).Draw(t, "rack")}
	case "delete":
		name, id := topic()
		return &DeleteTopic{Name: name, ID: id, Time: rapid.Int64Range(-5, 1000).Draw(t, "time")}
	case "alter":
		name, id := topic()
		return &AlterTopic{Name: name, ID: id, Change: drawChange(t, set())}
	case "nodes":
		return &AlterNodes{Node: rapid.Int32Range(0, 4).Draw(t, "node"), Change: drawChange(t, set())}
	case "grow":
		name, id := topic()
		return &AddPartitions{Name: name, ID: id, From: rapid.IntRange(0, 6).Draw(t, "from"), Partitions: assignment()}
	}
	return &CreateTopic{
		Name: rapid.SampledFrom(names).Draw(t, "name"), ID: number(rapid.Uint64Range(0, 200).Draw(t, "topic ID")),
		Partitions:      assignment(),
		Rules:           1,
		ProducerIDFloor: rapid.Uint32Range(0, 5).Draw(t, "floor"),
		AfterDeletion:   rapid.IntRange(0, 3).Draw(t, "after deletion") == 0,
		DeletedSince:    rapid.Int64Range(-5, 1000).Draw(t, "deleted since"),
		Settings:        rapid.MapOfN(rapid.Just("x"), rapid.SampledFrom([]string{"1", "\n"}), 0, 1).Draw(t, "settings"),
	}
}

func drawChange(t *rapid.T, set Settings) Change {
	return Change{
		Replace: rapid.IntRange(0, 3).Draw(t, "replace") == 0, Set: set,
		Unset: rapid.SliceOfN(rapid.SampledFrom([]string{"x", "y", "z"}), 0, 2).Draw(t, "unset"),
	}
}

// stateProgram applies random commands to a State and the model. Results and views must match, also
// after a snapshot round trip.
func stateProgram(t *rapid.T) {
	s, m := New(), newModel()
	for range rapid.IntRange(1, 60).Draw(t, "commands") {
		c := drawCommand(t, m)
		got, err := s.Apply(Encode(c))
		if err != nil {
			t.Fatal(err)
		}
		want := m.apply(c)
		if !errors.Is(got.Rejected, want.Rejected) || (got.Rejected == nil) != (want.Rejected == nil) {
			t.Fatalf("%+v: Rejected = %v, want %v", c, got.Rejected, want.Rejected)
		}
		if got.Rejected == nil && outcome(got, nil) != outcome(want, nil) {
			t.Fatalf("%+v: result = %s, want %s", c, outcome(got, nil), outcome(want, nil))
		}
		parsed, err := Parse(s.AppendTo(nil))
		if err != nil {
			t.Fatal(err)
		}
		for _, v := range []*View{s.View(), parsed.View()} {
			if what := m.mismatch(v); what != "" {
				t.Fatalf("after %+v: %s differs from the model", c, what)
			}
		}
		if rapid.IntRange(0, 4).Draw(t, "restart") == 0 {
			s = parsed
		}
	}
}

func TestStateAgainstModel(t *testing.T) { rapid.Check(t, stateProgram) }

func FuzzState(f *testing.F) { f.Fuzz(rapid.MakeFuzz(stateProgram)) }
