package consumer

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cockroachdb/datadriven"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/consumergroup/classic"
	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// TestScenarios runs the files in testdata/scenarios, on the group "g". A client uses the member ID,
// epoch and instance ID of its last successful request unless member=, epoch= or instance= overrides
// them. Partitions are written as t/0. A client gets its assignment again until it sends ack.
//
//	new [size=N] [classic-size=N] [policy=upgrade|downgrade|disabled] [interval=0s]
//	    [session=45s] [async]
//	topic NAME PARTITIONS      create, grow or, with 0, delete; "t" starts with 4
//	join CLIENT [topics=(t)] [regex=R] [assignor=A] [deny=TOPIC]
//	heartbeat CLIENT [owned=(...)] [topics=(...)] [regex=R] [assignor=A] [full] [lost]
//	ack CLIENT                 report the last assignment as owned
//	leave CLIENT [epoch=-2]
//	classic-join CLIENT [topics=(t)] [owned=(...)] [protocols=(range)] [type=consumer] [garbage] [v4]
//	classic-sync CLIENT [CLIENT=(PARTITIONS)...] [userdata] [protocol=P]
//	classic-heartbeat CLIENT
//	classic-leave CLIENT [member=]
//	commit CLIENT PARTITION... [v8]    the client "nobody" is a non-member
//	fetch CLIENT, describe, delete, delete-offset PARTITION
//	finish                     run the tasks
//	pass 10s                   advance time, and expire offsets
//	failover [lose=N] [stale]  replay the log without its last N records; stale: without topics
//	confirm                    give the topics to a stale coordinator
//
// The output lists responses, events and, after "log on", new records.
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
	*setup
	t *testing.T
	d *datadriven.TestData

	groups                *Groups
	topics                *testTopics
	stale, async, showLog bool
	log                   []store.Record
	tasks                 []Task
	clients               map[string]*client
	out                   strings.Builder
}

// client is a client's view of its membership.
type client struct {
	member     string
	instance   *string
	epoch      int32
	assignment []TopicPartitions
}

func (s *scenario) run() {
	switch s.d.Cmd {
	case "new":
		s.setup, s.topics, s.log, s.async, s.showLog = newSetup(), (&testTopics{}).with("t", 4), nil, s.d.HasArg("async"), false
		s.clients = map[string]*client{"nobody": {epoch: -1}}
		s.settings.MaxSize, s.classic.MaxSize = s.number("size", 100), s.number("classic-size", 100)
		s.timing.AssignmentInterval = s.millis(s.text("interval", "0s"))
		s.timing.SessionTimeout = s.millis(s.text("session", "45s"))
		if policy := s.text("policy", ""); policy != "" {
			s.settings.Migration = MigrationPolicy{Upgrade: policy == "upgrade", Downgrade: policy == "downgrade"}
		}
		s.failover()
	case "failover":
		s.failover()
	case "confirm":
		s.stale = false
	case "log":
		s.showLog = s.d.HasArg("on")
	case "topic":
		n, _ := strconv.Atoi(s.d.CmdArgs[1].Key)
		s.topics = s.topics.with(s.d.CmdArgs[0].Key, int32(n))
	case "finish":
		for _, task := range s.tasks {
			finish(s.groups, s.now, task)
		}
		s.tasks = nil
	case "pass":
		until := s.now + store.Time(s.millis(s.d.CmdArgs[0].Key))
		for s.now < until {
			s.now = min(cmp.Or(s.groups.Deadline(), until), until)
			s.groups.Advance(s.now)
		}
		s.groups.Expire(s.now, store.Horizon{Now: store.Timestamp(s.now), Cutoff: store.Timestamp(s.now - retention)})
	case "join", "heartbeat", "ack", "leave":
		s.consumerHeartbeat()
	case "classic-join":
		s.classicJoin()
	case "classic-sync":
		s.classicSync()
	case "classic-heartbeat":
		name, sender := s.sender()
		err := s.groups.Heartbeat(s.now, sender)
		s.say("%s: %s", name, showError(err))
	case "classic-leave":
		name, sender := s.sender()
		errs, _ := s.groups.Leave(s.now, "g", []classic.Leaving{{Member: sender.Member, Instance: sender.Instance}})
		s.say("%s: %s", name, showError(errs[0]))
	case "describe":
		s.describe()
	default:
		s.offsets()
	}
}

func (s *scenario) failover() {
	s.log, s.stale, s.tasks = s.log[:len(s.log)-s.number("lose", 0)], s.d.HasArg("stale"), nil
	var err error
	if s.groups, err = s.load(s.log); err != nil {
		s.d.Fatalf(s.t, "%v", err)
	}
	if s.async {
		s.groups.inlineWork = 0
	}
}

func (s *scenario) take() {
	for _, e := range s.groups.TakeEvents() {
		s.say("event: %s", showEvent(e))
	}
	for _, task := range s.groups.TakeTasks() {
		s.say("task started")
		s.tasks = append(s.tasks, task)
	}
	records := s.groups.TakeRecords()
	if s.log = append(s.log, records...); s.showLog && len(records) > 0 {
		s.say("log: %s", showRecords(records))
	}
	if what := check(s.groups); what != "" || !sameState(s.log, live(s.groups)) {
		s.d.Fatalf(s.t, "the state is inconsistent or differs from the log: %s", what)
	}
	if !s.stale {
		s.groups.SetTopics(s.topics)
	}
}

// sender returns the client that the command names, and what it sends.
func (s *scenario) sender() (name string, _ store.Membership) {
	name = s.d.CmdArgs[0].Key
	if s.clients[name] == nil {
		s.clients[name] = &client{member: name}
		if s.d.Cmd == "classic-join" {
			s.clients[name].member = ""
		}
	}
	c := s.clients[name]
	return name, store.Membership{
		Group: "g", Member: s.text("member", c.member), Instance: nullable(s.text("instance", text(c.instance))),
		Generation: int32(s.number("epoch", int(c.epoch))), BeforeV9: s.d.HasArg("v8"),
	}
}

func (s *scenario) consumerHeartbeat() {
	name, sender := s.sender()
	c := s.clients[name]
	h := Heartbeat{
		Group: "g", Member: sender.Member, Instance: sender.Instance, Epoch: Epoch(sender.Generation), RebalanceTimeout: -1,
		Topics: s.list("topics"), Assignor: nullable(s.text("assignor", "")), Owned: s.partitions(s.list("owned")),
		MayDescribe: func(deny string) func(string) bool { return func(topic string) bool { return topic != deny } }(s.text("deny", "")),
	}
	if s.d.HasArg("regex") {
		h.Regex = new(s.text("regex", ""))
	}
	switch s.d.Cmd {
	case "join":
		h.Epoch, h.Owned = JoinEpoch, []TopicPartitions{}
	case "ack":
		h.Owned = c.assignment
	case "leave":
		h.Epoch = Epoch(s.number("epoch", -1))
	}
	if s.d.Cmd == "join" || s.d.HasArg("full") {
		if h.RebalanceTimeout = 30_000; h.Topics == nil && h.Regex == nil {
			h.Topics = []string{"t"}
		}
	}
	a := s.heartbeat(s.groups, h)
	switch {
	case a.Err != nil:
		s.say("%s: %v", name, a.Err)
	case a.Assignment == nil:
		s.say("%s: epoch %d", name, a.Epoch)
	default:
		s.say("%s: epoch %d, assignment %s", name, a.Epoch, showPartitions(a.Assignment))
	}
	if a.Err == nil && !s.d.HasArg("lost") {
		if c.member, c.instance, c.epoch = a.Member, h.Instance, int32(a.Epoch); a.Assignment != nil {
			c.assignment = a.Assignment
		}
	}
}

func (s *scenario) classicJoin() {
	name, sender := s.sender()
	j := &classic.Join{
		Group: "g", Member: sender.Member, Instance: sender.Instance, ClientID: name, SessionTimeout: 40_000, RebalanceTimeout: 20_000,
		ProtocolType: s.text("type", "consumer"), NeedID: s.d.HasArg("v4"), CanSkip: true,
	}
	metadata := subscribing(strings.Split(s.text("topics", "t"), ","), s.partitions(s.list("owned")))
	if s.d.HasArg("garbage") {
		metadata = metadata[:3]
	}
	for protocol := range strings.SplitSeq(s.text("protocols", "range"), ",") {
		j.Protocols = append(j.Protocols, classic.Protocol{Name: protocol, Metadata: metadata})
	}
	s.groups.Join(s.now, j, func(a classic.Joined) {
		c := s.clients[name]
		if a.Err == nil || a.Err == classic.ErrMemberIDRequired {
			c.member, c.instance, c.epoch = a.Member, j.Instance, a.Generation
		}
		if a.Err != nil {
			s.say("%s: %v", name, a.Err)
		} else {
			s.say("%s: joined as %s, generation %d, protocol %s, leader %q", name, a.Member, a.Generation, a.Protocol, a.Leader)
		}
	})
}

func (s *scenario) classicSync() {
	name, sender := s.sender()
	request := &classic.Sync{Membership: sender, Protocol: nullable(s.text("protocol", "")), Assignments: map[string][]byte{}}
	for other, c := range s.clients {
		var a kmsg.ConsumerMemberAssignment
		for _, t := range s.partitions(s.list(other)) {
			a.Topics = append(a.Topics, kmsg.ConsumerMemberAssignmentTopic{Topic: t.Name, Partitions: t.Partitions})
		}
		if s.d.HasArg("userdata") {
			a.UserData = []byte{1}
		}
		request.Assignments[c.member] = a.AppendTo(nil)
	}
	s.groups.Sync(s.now, request, func(a classic.Synced) {
		if a.Err != nil {
			s.say("%s: %v", name, a.Err)
		} else {
			s.say("%s: assignment %s", name, showPartitions(decodeAssignment(a.Assignment)))
		}
	})
}

func (s *scenario) offsets() {
	var commits []store.Commit
	for _, arg := range s.d.CmdArgs {
		if strings.Contains(arg.Key, "/") {
			t := s.partitions([]string{arg.Key})[0]
			commits = append(commits, store.Commit{Partition: store.Partition{Topic: t.Name, Index: t.Partitions[0]}, Offset: store.Offset{TopicID: t.ID}})
		}
	}
	switch s.d.Cmd {
	case "commit":
		name, sender := s.sender()
		errs := s.groups.Commit(s.now, sender, commits)
		s.say("%s: %s", name, showError(errs[0]))
	case "fetch":
		name, sender := s.sender()
		_, offsets := s.groups.Count("g")
		s.say("%s: %s, %d offsets", name, showError(s.groups.MayFetch(sender)), offsets)
	case "delete":
		err := s.groups.Delete("g")
		s.say("%s", showError(err))
	case "delete-offset":
		errs, err := s.groups.DeleteOffsets("g", []store.Partition{commits[0].Partition})
		s.say("%s", showError(cmp.Or(append(errs, err)...)))
	default:
		s.d.Fatalf(s.t, "unknown command")
	}
}

func (s *scenario) describe() {
	for _, l := range s.groups.List() {
		s.say("%s group, %s, %d members", l.Type, l.State, l.Members)
	}
	d, err := s.groups.DescribeConsumer("g", s.topics)
	if s.groups.Describe("g") != nil && d != nil {
		s.d.Fatalf(s.t, "both protocols describe the group")
	}
	if err != nil {
		s.say("%v", err)
		return
	}
	s.say("epoch %d, assignment epoch %d, assignor %s", d.Epoch, d.AssignmentEpoch, d.Assignor)
	for _, m := range d.Members {
		s.say("  %s: epoch %d, has %s, target %s, classic %t", m.Member, m.Epoch, showPartitions(m.Assignment), showPartitions(m.Target), m.Classic)
	}
}

func (s *scenario) say(format string, args ...any) { fmt.Fprintf(&s.out, format+"\n", args...) }

// list returns the values of an argument, or nil if it is missing.
func (s *scenario) list(key string) []string {
	for _, arg := range s.d.CmdArgs[min(1, len(s.d.CmdArgs)):] {
		if arg.Key == key {
			return slices.DeleteFunc(append([]string{}, arg.Vals...), func(v string) bool { return v == "" })
		}
	}
	return nil
}

func (s *scenario) text(key, otherwise string) string {
	if arg, ok := s.d.Arg(key); ok {
		return strings.Join(arg.Vals, ",")
	}
	return otherwise
}

func (s *scenario) number(key string, otherwise int) int {
	n, err := strconv.Atoi(s.text(key, strconv.Itoa(otherwise)))
	if err != nil {
		s.d.Fatalf(s.t, "%v", err)
	}
	return n
}

func (s *scenario) millis(text string) store.Millis {
	d, err := time.ParseDuration(text)
	if err != nil {
		s.d.Fatalf(s.t, "%v", err)
	}
	return store.Millis(d.Milliseconds())
}

// partitions parses a list, and returns nil for nil.
func (s *scenario) partitions(list []string) []TopicPartitions {
	if list == nil {
		return nil
	}
	all := []TopicPartitions{}
	for _, one := range list {
		name, index, _ := strings.Cut(one, "/")
		n, _ := strconv.Atoi(index)
		id, _ := s.topics.ByName(name)
		all = append(all, TopicPartitions{ID: id, Name: name, Partitions: []int32{int32(n)}})
	}
	return all
}

func showPartitions(topics []TopicPartitions) string {
	var all []string
	for _, t := range topics {
		for _, index := range t.Partitions {
			all = append(all, fmt.Sprintf("%s/%d", t.Name, index))
		}
	}
	return "(" + strings.Join(all, " ") + ")"
}

func showError(err error) string {
	if err == nil {
		return "ok"
	}
	return err.Error()
}

func showEvent(e store.Event) string {
	kind := [...]string{"rebalance started", "rebalance completed", "empty", "timed out", "upgraded", "downgraded", "too large"}[e.Kind]
	if e.Cause.Reason == "" {
		return kind
	}
	return kind + " (" + strings.TrimSpace(e.Cause.Reason+" "+e.Cause.Member) + ")"
}

// showRecords returns the types and slots of records, with "-" before a tombstone.
func showRecords(records []store.Record) string {
	var all []string
	for _, r := range records {
		name := map[kind]string{1: "offset", 2: "classic", headerKind: "header", regexKind: "regex"}[kind(r.KeyVersion())]
		if _, k, _ := decodeKey(r.Key); name == "" {
			name = fmt.Sprint([...]string{"profile", "progress", "target"}[k.kind-profileKind], k.slot)
		}
		if r.Value == nil {
			name = "-" + name
		}
		all = append(all, name)
	}
	return strings.Join(all, " ")
}
