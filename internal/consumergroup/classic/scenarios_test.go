package classic

import (
	"cmp"
	"encoding/binary"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// TestScenarios runs the files in testdata/scenarios. Each named client uses the member ID,
// generation and instance ID of its last Join unless member=, generation= or instance= overrides
// them. Time starts at 0s.
//
//	new [delay=3s] [size=N] [retention=1h]  create a coordinator without groups
//	join CLIENT [type=consumer] [protocols=(range,sticky)] [topics=(t,u)] [instance=I]
//	    [member=ID] [session=10s] [rebalance=60s]
//	    [v3]                                without NeedID
//	    [v8]                                without CanSkip
//	sync CLIENT [CLIENT=ASSIGNMENT...]      the leader passes assignments
//	heartbeat CLIENT
//	leave CLIENT...
//	evict INSTANCE...
//	commit CLIENT TOPIC/PARTITION=OFFSET... the client "nobody" is a non-member
//	    [retention=1h]                      as in OffsetCommit v2-4
//	committed, list, describe, delete
//	delete-offsets TOPIC/PARTITION
//	delete-topic TOPIC [id=N]
//	restart CLIENT                          clear the client's member ID
//	pass 10s                                advance time
//	failover [lose=N]                       replay the log without its last N records
//
// The group is "g" unless group= is given. The output lists responses, including those to earlier
// requests, and new log records.
func TestScenarios(t *testing.T) {
	datadriven.Walk(t, "testdata/scenarios", func(t *testing.T, path string) {
		s := &scenario{}
		datadriven.RunTest(t, path, func(t *testing.T, d *datadriven.TestData) string {
			s.t, s.d = t, d
			s.out.Reset()
			s.run()
			s.take()
			return s.out.String()
		})
	})
}

type scenario struct {
	t *testing.T
	d *datadriven.TestData

	groups    *Groups
	settings  Settings
	retention store.Millis
	ids       int
	now       store.Time
	expiry    store.Time // of the next call of Expire
	log       []store.Record
	clients   map[string]*client
	out       strings.Builder
}

// client is a client's view of its membership.
type client struct {
	member     string
	instance   *string
	generation int32
}

func (s *scenario) run() {
	switch s.d.Cmd {
	case "new":
		s.settings = Settings{
			SessionTimeoutMin: 6000, SessionTimeoutMax: 30 * 60_000, InitialRebalanceDelay: s.millis("delay", 0),
			MaxSize: int(s.number("size", 1000)),
		}
		s.retention = s.millis("retention", 7*24*3600_000)
		s.ids = 0
		s.clients, s.now, s.log = map[string]*client{"nobody": {generation: -1}}, 1, nil
		s.restart()
	case "failover":
		s.log = s.log[:len(s.log)-int(s.number("lose", 0))]
		s.restart()
	case "pass":
		s.pass(s.now + store.Time(s.parse(s.d.CmdArgs[0].Key)))
	case "join":
		s.join()
	case "sync":
		s.sync()
	case "heartbeat":
		name, _ := s.client()
		err := s.groups.Heartbeat(s.now, s.membership())
		s.say("%s: %s", name, show(err))
	case "leave", "evict":
		s.leave()
	case "restart":
		_, c := s.client()
		c.member, c.generation = "", -1
	default:
		s.offsets()
	}
}

// expiryInterval is how often a scenario calls Expire.
const expiryInterval = 10 * 60_000

func (s *scenario) pass(until store.Time) {
	for {
		due := min(cmp.Or(s.groups.Deadline(), s.expiry), s.expiry)
		if due > until {
			s.now = until
			return
		}
		s.now = max(s.now, due)
		if s.now == s.expiry {
			s.groups.Expire(s.now, store.Horizon{Now: store.Timestamp(s.now), Cutoff: store.Timestamp(s.now) - store.Timestamp(s.retention)})
			s.expiry += expiryInterval
		}
		s.groups.Advance(s.now)
		s.take()
	}
}

func (s *scenario) restart() {
	s.expiry = s.now + expiryInterval
	st := store.New(store.Settings{OffsetMetadataMax: 20, OffsetsRetention: s.retention}, func() store.Timestamp { return store.Timestamp(s.now) })
	s.groups = New(st, s.settings, func() string { s.ids++; return strconv.Itoa(s.ids) })
	for _, r := range s.log {
		if err := s.groups.Replay(r); err != nil {
			s.d.Fatalf(s.t, "%v", err)
		}
	}
	s.groups.FinishReplay(s.now)
}

func (s *scenario) join() {
	name, c := s.client()
	topics := strings.Split(s.text("topics", "t"), ",")
	j := &Join{
		Group: s.text("group", "g"), Member: s.text("member", c.member), ClientID: name, ClientHost: "/" + name,
		SessionTimeout: s.millis("session", 10_000), RebalanceTimeout: s.millis("rebalance", 60_000),
		ProtocolType: s.text("type", "consumer"), NeedID: !s.d.HasArg("v3"), CanSkip: !s.d.HasArg("v8"),
	}
	if instance := s.text("instance", ""); instance != "" {
		c.instance = &instance
	}
	j.Instance = c.instance
	for _, p := range strings.Split(s.text("protocols", "range"), ",") {
		j.Protocols = append(j.Protocols, Protocol{p, subscribing(topics...)})
	}
	s.groups.Join(s.now, j, func(a Joined) {
		if a.Err != nil {
			if a.Err == ErrMemberIDRequired {
				c.member = a.Member
			}
			s.say("%s: %s (%q)", name, show(a.Err), a.Member)
			return
		}
		c.member, c.generation = a.Member, a.Generation
		text := fmt.Sprintf("%s: joined as %s, generation %d, %s %s, leader %s", name, a.Member, a.Generation, a.ProtocolType, a.Protocol, a.Leader)
		for i, m := range a.Members {
			text += fmt.Sprintf("%s %s", map[bool]string{true: ", members"}[i == 0], m.Member)
			if !slices.ContainsFunc(j.Protocols, func(p Protocol) bool { return p.Name == a.Protocol }) || len(m.Metadata) == 0 {
				text += " without metadata"
			}
		}
		if a.SkipAssignment {
			text += ", keep the assignment"
		}
		s.say("%s", text)
	})
}

func (s *scenario) sync() {
	name, _ := s.client()
	r := &Sync{Membership: s.membership(), Assignments: map[string][]byte{}}
	for _, arg := range s.d.CmdArgs[1:] {
		switch arg.Key {
		case "group", "member", "generation":
		case "protocol":
			r.Protocol = &arg.Vals[0]
		case "type":
			r.ProtocolType = &arg.Vals[0]
		default:
			r.Assignments[s.named(arg.Key).member] = []byte(arg.Vals[0])
		}
	}
	s.groups.Sync(s.now, r, func(a Synced) {
		if a.Err != nil {
			s.say("%s: %s", name, show(a.Err))
			return
		}
		s.say("%s: assigned %q, %s %s", name, a.Assignment, a.ProtocolType, a.Protocol)
	})
}

func (s *scenario) leave() {
	var leaving []Leaving
	for _, arg := range s.d.CmdArgs {
		switch {
		case arg.Key == "group":
		case s.d.Cmd == "evict":
			leaving = append(leaving, Leaving{Instance: &arg.Key})
		default:
			c := s.named(arg.Key)
			leaving = append(leaving, Leaving{Member: c.member, Instance: c.instance})
			defer func() { c.member = "" }()
		}
	}
	members, err := s.groups.Leave(s.now, s.text("group", "g"), leaving)
	if err != nil {
		s.say("%s", show(err))
	}
	for i, err := range members {
		s.say("%s: %s", s.d.CmdArgs[i].Key, show(err))
	}
}

// offsets executes the offset and group admin commands.
func (s *scenario) offsets() {
	group := s.text("group", "g")
	each := func(partitions []error, err error) {
		if err != nil {
			s.say("%s", show(err))
		}
		for _, err := range partitions {
			s.say("%s", show(err))
		}
	}
	switch s.d.Cmd {
	case "commit":
		var offsets []store.Commit
		for _, arg := range s.d.CmdArgs[1:] {
			if !strings.Contains(arg.Key, "/") {
				continue
			}
			n, err := strconv.Atoi(arg.Vals[0])
			if err != nil {
				s.d.Fatalf(s.t, "%v", err)
			}
			offsets = append(offsets, store.Commit{Partition: partition(arg.Key), Offset: store.Offset{
				TopicID: [16]byte{byte(s.number("id", 0))}, Offset: int64(n), LeaderEpoch: -1, Metadata: s.text("metadata", ""),
				Lifetime: store.RetainFor(s.millis("retention", -1)),
			}})
		}
		each(s.groups.Commit(s.now, s.membership(), offsets), nil)
	case "committed":
		for _, c := range s.groups.Committed(group, nil) {
			s.say("%s/%d: %d", c.Topic, c.Index, c.Offset.Offset)
		}
	case "delete-offsets":
		each(s.groups.DeleteOffsets(group, []store.Partition{partition(s.d.CmdArgs[0].Key)}))
	case "delete-topic":
		s.groups.DeleteTopicOffsets(map[store.Topic]bool{{Name: s.d.CmdArgs[0].Key, ID: [16]byte{byte(s.number("id", 0))}}: true})
	case "delete":
		err := s.groups.Delete(group)
		s.say("%s", show(err))
	case "list":
		for _, l := range s.groups.List() {
			s.say("%s: %s %s", l.Group, l.ProtocolType, l.State)
		}
	case "describe":
		d := s.groups.Describe(group)
		if d == nil {
			s.say("none")
			return
		}
		s.say("%s %s %s", d.ProtocolType, d.Protocol, d.State)
		for _, m := range d.Members {
			s.say("%s of %s at %s: %d bytes, assigned %q", m.Member, m.ClientID, m.ClientHost, len(m.Metadata), m.Assignment)
		}
	default:
		s.d.Fatalf(s.t, "unknown command")
	}
}

// take appends new records to the log and prints them.
func (s *scenario) take() {
	if s.groups == nil {
		return
	}
	for _, r := range s.groups.TakeRecords() {
		s.log = append(s.log, r)
		s.say("log: %s", showRecord(r))
	}
}

func (s *scenario) say(format string, args ...any) {
	if s.d.Cmd == "pass" {
		fmt.Fprintf(&s.out, "%v ", time.Duration(s.now-1)*time.Millisecond)
	}
	fmt.Fprintf(&s.out, format+"\n", args...)
}

func (s *scenario) client() (string, *client) {
	return s.d.CmdArgs[0].Key, s.named(s.d.CmdArgs[0].Key)
}

func (s *scenario) named(name string) *client {
	if s.clients[name] == nil {
		s.clients[name] = &client{generation: -1}
	}
	return s.clients[name]
}

func (s *scenario) membership() store.Membership {
	_, c := s.client()
	return store.Membership{
		Group: s.text("group", "g"), Member: s.text("member", c.member), Instance: c.instance,
		Generation: int32(s.number("generation", int64(c.generation))),
	}
}

func (s *scenario) text(key, otherwise string) string {
	for _, arg := range s.d.CmdArgs {
		if arg.Key == key {
			return strings.Join(arg.Vals, ",")
		}
	}
	return otherwise
}

func (s *scenario) number(key string, otherwise int64) int64 {
	text := s.text(key, "")
	if text == "" {
		return otherwise
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		s.d.Fatalf(s.t, "%v", err)
	}
	return n
}

func (s *scenario) millis(key string, otherwise store.Millis) store.Millis {
	if text := s.text(key, ""); text != "" {
		return s.parse(text)
	}
	return otherwise
}

func (s *scenario) parse(text string) store.Millis {
	d, err := time.ParseDuration(text)
	if err != nil {
		s.d.Fatalf(s.t, "%v", err)
	}
	return store.Millis(d.Milliseconds())
}

func show(err error) string {
	if err == nil {
		return "ok"
	}
	return err.Error()
}

func partition(text string) store.Partition {
	topic, index, _ := strings.Cut(text, "/")
	n, _ := strconv.Atoi(index)
	return store.Partition{Topic: topic, Index: int32(n)}
}

// subscribing returns a consumer's metadata for the given topics.
func subscribing(topics ...string) []byte {
	b := binary.BigEndian.AppendUint32([]byte{0, 1}, uint32(len(topics)))
	for _, topic := range topics {
		b = append(binary.BigEndian.AppendUint16(b, uint16(len(topic))), topic...)
	}
	return append(b, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0) // no user data, no owned partitions
}

func showRecord(r store.Record) string {
	if r.KeyVersion() < groupKeyVersion {
		key, value := kmsg.NewOffsetCommitKey(), kmsg.NewOffsetCommitValue()
		if key.ReadFrom(r.Key) != nil || r.Value != nil && value.ReadFrom(r.Value) != nil {
			return "corrupt"
		}
		if r.Value == nil {
			return fmt.Sprintf("%s %s/%d deleted", key.Group, key.Topic, key.Partition)
		}
		return fmt.Sprintf("%s %s/%d at %d", key.Group, key.Topic, key.Partition, value.Offset)
	}
	key, value := kmsg.NewGroupMetadataKey(), kmsg.NewGroupMetadataValue()
	if key.ReadFrom(r.Key) != nil || r.Value != nil && value.ReadFrom(r.Value) != nil {
		return "corrupt"
	}
	if r.Value == nil {
		return key.Group + " deleted"
	}
	text := fmt.Sprintf("%s generation %d", key.Group, value.Generation)
	for _, m := range value.Members {
		text += fmt.Sprintf(", %s=%q", m.MemberID, m.Assignment)
	}
	return text
}
