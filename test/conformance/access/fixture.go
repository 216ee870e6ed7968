package main

import (
	"context"
	"errors"
	"fmt"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

const (
	activeGroup  = "own-active" // has one member
	idleGroup    = "own-idle"   // has committed offsets
	missingGroup = "own-absent"
	otherGroup   = "other-group" // has committed offsets
	// These use the consumer protocol, and have one member that reads own-topic or other-topic.
	ownReaders, otherReaders = "own-readers", "own-readers-of-other"

	plantedUser       = "planted-user"
	plantedRecord     = "planted-record"
	plantedAssignment = "planted-assignment"

	pollInterval = 10 * time.Millisecond
)

var (
	groups       = []string{idleGroup, missingGroup, otherGroup}
	missingTopic = topic{Name: "own-missing", ID: [16]byte{1, 2, 3, 4, 5, 6, 7, 8, 9, 10, 11, 12, 13, 14, 15, 16}}
	plantedACL   = literalACL(plantedUser)

	// errorName matches an error code in a summary.
	errorName = regexp.MustCompile(`[A-Z]+_[A-Z_]+`)
)

// versions is a range of API versions.
type versions struct{ min, max int16 }

// fixture is the state of the broker under test, which it builds as the super user. After the first
// failure, which err holds, its methods do nothing.
type fixture struct {
	ctx   context.Context
	admin conn
	apis  map[kmsg.Key]versions
	err   error
	last  string // the summary of the last response to ask

	own, other topic
	names      map[[16]byte]string // of topics, by ID
	member     string              // of activeGroup
	planted    producer            // of ownTransaction

	// version is that of the request that is being built.
	version int16
	// askAsCaller is like ask for the caller of that request.
	askAsCaller func(kmsg.Request) kmsg.Response
	// mayChange is set while the caller may have the right to change things. Requests that could
	// not be repeated then get spare topics and consumer groups.
	mayChange bool
	spares    int
}

// await polls until ready returns true. Kafka's broker learns of changes after it has responded.
func (f *fixture) await(what string, ready func() bool) {
	ctx, cancel := context.WithTimeout(f.ctx, timeoutMillis*time.Millisecond)
	defer cancel()
	for f.err == nil && !ready() {
		select {
		case <-ctx.Done():
			f.err = fmt.Errorf("wait for %s (last response: %s): %w", what, f.last, context.Cause(ctx))
		case <-time.After(pollInterval):
		}
	}
}

// ask sends a request as the super user, at the given version or else the highest. It returns an
// empty response after a failure.
func (f *fixture) ask(req kmsg.Request, version ...int16) kmsg.Response {
	return f.askOn(f.admin, req, version...)
}

func (f *fixture) askOn(c conn, req kmsg.Request, version ...int16) kmsg.Response {
	req.SetVersion(append(version, min(f.apis[kmsg.Key(req.Key())].max, req.MaxVersion()))[0])
	if f.err != nil {
		return req.ResponseKind()
	}
	resp, err := c.exchange(req)
	if resp == nil {
		f.err = errors.Join(fmt.Errorf("%s for the fixture: no response", kmsg.NameForKey(req.Key())), err)
		return req.ResponseKind()
	}
	f.last = summarize(resp, nil)
	return resp
}

// do repeats a request until it succeeds.
func (f *fixture) do(req kmsg.Request, version ...int16) (resp kmsg.Response) {
	resp = req.ResponseKind()
	f.await(kmsg.NameForKey(req.Key()), func() bool {
		resp = f.ask(req, version...)
		return !errorName.MatchString(f.last)
	})
	return resp
}

// newFixture plants topics, consumer groups, share groups, transactions, an ACL and a quota, and
// creates the callers.
func newFixture(ctx context.Context, admin conn, callers []caller) (*fixture, error) {
	f := &fixture{ctx: ctx, admin: admin, apis: make(map[kmsg.Key]versions), names: map[[16]byte]string{missingTopic.ID: missingTopic.Name}}
	for _, api := range f.ask(apiVersionsRequest(), 3).(*kmsg.ApiVersionsResponse).ApiKeys {
		f.apis[kmsg.Key(api.ApiKey)] = versions{api.MinVersion, api.MaxVersion}
	}
	f.apis[kmsg.AddPartitionsToTxn] = versions{0, 3} // only Kafka's brokers send later ones
	users, acls := []upsertion{credential(plantedUser, password)}, []acl{plantedACL}
	for _, c := range callers {
		user := users[0]
		user.Name = c.user()
		users = append(users, user)
		acls = slices.Concat(acls,
			each(c.allowed, func(r right) acl { return r.acl(c.user(), allow) }),
			each(c.denied, func(r right) acl { return r.acl(c.user(), deny) }))
	}
	f.do(upsertUsers(users...))
	f.do(createACLs(acls...))
	f.do(alterQuotas(quota("user="+plantedUser, "producer_byte_rate", 1e9)))
	f.own, f.other = f.createTopic("own-topic"), f.createTopic("other-topic")
	f.do(produce(-1, plantedRecord, f.own, f.other))
	f.do(initProducerID(nil)) // Kafka rejects the first ones
	f.do(findCoordinator(0, groups...))
	f.do(offsetCommit(idleGroup, 1, f.own, f.other))
	f.do(offsetCommit(otherGroup, 1, f.own, f.other))
	f.member = f.join(activeGroup)
	f.subscribe(ownReaders, f.own)
	f.subscribe(otherReaders, f.other)
	f.plantShareGroups()
	f.plantTransactions()
	return f, f.err
}

// createTopic returns once the topic has a leader. The broker has then applied all earlier changes.
func (f *fixture) createTopic(name string) topic {
	t := topic{Name: name}
	for _, created := range f.do(createTopics(name)).(*kmsg.CreateTopicsResponse).Topics {
		t.ID = created.TopicID
	}
	f.names[t.ID] = name
	f.do(listOffsetsAt(-1, t))
	return t
}

// join returns the ID of the only member of a new, stable consumer group.
func (f *fixture) join(group string) string {
	const lastWithoutMemberIDRequired = 3
	member := f.do(joinGroup(group), lastWithoutMemberIDRequired).(*kmsg.JoinGroupResponse).MemberID
	f.do(syncGroup(group, member, []byte(plantedAssignment)))
	return member
}

// subscribe returns once the only member of a new group of the consumer protocol has its partition.
func (f *fixture) subscribe(group string, t topic) {
	f.await("an assignment", func() bool {
		a := f.ask(joinAsConsumer(group, t)).(*kmsg.ConsumerGroupHeartbeatResponse).Assignment
		return a != nil && len(a.Topics) > 0
	})
}

// topics returns an existing and a missing topic on which callers get rights, and one on which they
// get none.
func (f *fixture) topics() []topic { return []topic{f.own, missingTopic, f.other} }

// spare returns a new name that summarize shortens to the given one.
func (f *fixture) spare(name string) string {
	f.spares++
	return fmt.Sprint(name, "-spare", f.spares)
}

func (f *fixture) unusedName() string { return f.spare("own-new") }

func (f *fixture) spareTopics() []topic {
	topics := f.topics()
	if f.mayChange {
		topics[0], topics[2] = f.createTopic(f.spare(f.own.Name)), f.createTopic(f.spare(f.other.Name))
	}
	return topics
}

func (f *fixture) spareGroup() string {
	if !f.mayChange {
		return idleGroup
	}
	group := f.spare(idleGroup)
	f.do(offsetCommit(group, 1, f.own))
	return group
}

func (f *fixture) spareMember() (group, member string) {
	if !f.mayChange {
		return activeGroup, f.member
	}
	group = f.spare(activeGroup)
	return group, f.join(group)
}

func (f *fixture) spareACL() acl {
	if !f.mayChange {
		return plantedACL
	}
	spare := literalACL(f.spare(plantedUser))
	f.do(createACLs(spare))
	return spare
}

// secrets returns what a response to a caller without rights may hold only if the request did.
func (f *fixture) secrets() []string {
	return []string{f.own.Name, f.other.Name, string(f.own.ID[:]), string(f.other.ID[:]),
		activeGroup, idleGroup, otherGroup, ownReaders, ownQueue, otherQueue, ownWorkers, ownTransaction, otherTransaction, f.member,
		plantedUser, plantedACL.ResourceName, plantedRecord, plantedAssignment}
}

// catchUp returns once the broker has applied every change that it has acknowledged.
func (f *fixture) catchUp() {
	marker := literalACL(f.spare("marker"))
	exists := func() bool {
		return len(f.ask(describeACLs(filterOf(marker))).(*kmsg.DescribeACLsResponse).Resources) > 0
	}
	f.do(createACLs(marker))
	f.await("an ACL", exists)
	f.do(deleteACLs(filterOf(marker)))
	f.await("the deletion of an ACL", func() bool { return !exists() })
}

// state returns all that the requests of the cases can change, as sorted lines.
func (f *fixture) state() (lines []string) {
	f.catchUp()
	for _, req := range []kmsg.Request{
		metadata(), listOffsetsAt(-1, f.topics()...), listOffsetsAt(-2, f.topics()...),
		describeTopicConfigs(f), describeBrokerConfigs(f), describeConfigsOf(groupConfigs()),
		new(kmsg.ListGroupsRequest), &kmsg.DescribeGroupsRequest{Groups: []string{activeGroup}}, offsetFetch(nil, groups...),
		describeACLs(anyACL), describeUsers(), describeQuotas(false), describeTransactions(f), listTransactions(f),
		describeShareGroups(f), describeShareOffsets(),
	} {
		lines = flatten(lines, kmsg.NameForKey(req.Key()), reflect.ValueOf(f.ask(req)))
	}
	slices.Sort(lines)
	return lines
}

// flatten appends a line for each struct in v, with its scalar fields and those of its parents.
func flatten(lines []string, prefix string, v reflect.Value) []string {
	var line strings.Builder
	var lists []reflect.Value
	v = reflect.Indirect(v)
	for i := range v.NumField() {
		field := reflect.Indirect(v.Field(i))
		if field.Kind() == reflect.Slice && field.Type().Elem().Kind() == reflect.Struct {
			lists = append(lists, field)
		} else if field.IsValid() && !field.IsZero() {
			fmt.Fprintf(&line, " %s=%v", v.Type().Field(i).Name, field)
		}
	}
	prefix += line.String()
	for _, list := range lists {
		for i := range list.Len() {
			lines = flatten(lines, prefix, list.Index(i))
		}
	}
	return append(lines, prefix)
}
