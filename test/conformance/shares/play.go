package main

import (
	"cmp"
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/stepscript"
)

const (
	pollInterval = 20 * time.Millisecond
	// stepTimeout limits the wait for a wanted outcome.
	stepTimeout = 30 * time.Second
	// settleTime is how long Kafka gets for its work in the background while outcomes are recorded.
	settleTime = 3 * time.Second
	// unknown is the wanted outcome of a step that is being recorded.
	unknown = ""
)

// transient matches the outcomes after which a client would repeat its request.
var transient = regexp.MustCompile(`CONCURRENT_TRANSACTIONS|COORDINATOR_LOAD|COORDINATOR_NOT_AVAILABLE|NOT_COORDINATOR`)

type arguments = stepscript.Arguments

// A command sends one request and returns its outcome.
type command struct {
	run func(*player, arguments) string
	// observes is set if the command changes nothing. Brokers finish some work after they have
	// responded, so such a command is repeated until it has the wanted outcome.
	observes bool
}

var commands = map[string]command{
	"begin":          {run: (*player).begin},
	"join":           {run: (*player).join},
	"beat":           {run: (*player).beat},
	"fetch":          {run: (*player).fetch},
	"ack":            {run: (*player).acknowledge},
	"disconnect":     {run: (*player).disconnect},
	"alter-offsets":  {run: (*player).alterOffsets},
	"delete-offsets": {run: (*player).deleteOffsets},
	"delete-group":   {run: (*player).deleteGroup},
	"as-consumer":    {run: (*player).asConsumer},
	"set":            {run: (*player).setConfigs},
	"produce":        {run: (*player).produce},
	"transact":       {run: (*player).transact},
	"trim":           {run: (*player).trim},
	"grow":           {run: (*player).grow},
	"create-topic":   {run: (*player).createTopic},
	"delete-topic":   {run: (*player).deleteTopic},

	"versions":     {run: (*player).versions, observes: true},
	"describe":     {run: (*player).describe, observes: true},
	"offsets":      {run: (*player).offsets, observes: true},
	"list":         {run: (*player).list, observes: true},
	"get":          {run: (*player).getConfigs, observes: true},
	"dead-letters": {run: (*player).deadLetters, observes: true},
}

// player sends the requests of one scenario to a cluster of one broker. The scenario's name is that
// of its share group and of its topic "t".
type player struct {
	ctx     context.Context
	addr    string
	name    string
	topics  map[string]rawclient.Topic // by their names in the scenario
	members map[string]*member

	// These belong to the current step.
	member *member
	want   string
	err    error // why a request got no response
}

// member is the client's side of a member and its share session.
type member struct {
	id                   string
	conn                 *rawclient.Client
	epoch, previousEpoch int32
	sessionEpoch         int32
}

// play runs all scenarios at once, and returns the outcome of each step.
func play(ctx context.Context, addr string, s stepscript.Script, want func(stepscript.Step) string) ([]string, error) {
	outcomes := make([]string, len(s.Steps))
	errs := make([]error, len(s.Steps))

	var running sync.WaitGroup
	for i, st := range s.Steps {
		if i > 0 && s.Steps[i-1].Scenario == st.Scenario {
			continue
		}
		p := &player{ctx: ctx, addr: addr, name: st.Scenario, members: make(map[string]*member)}
		running.Go(func() { errs[i] = p.play(s.Steps[i:], want, outcomes[i:]) })
	}
	running.Wait()
	return outcomes, errors.Join(errs...)
}

// play runs the leading steps that belong to the player's scenario.
func (p *player) play(steps []stepscript.Step, want func(stepscript.Step) string, outcomes []string) (err error) {
	defer func() {
		for _, p.member = range p.members {
			p.disconnect(nil)
		}
	}()
	if err := p.prepare(); err != nil {
		return fmt.Errorf("prepare scenario %s: %w", p.name, err)
	}

	for i, st := range steps {
		if st.Scenario != p.name {
			break
		}
		p.want = want(st)
		if outcomes[i], err = p.step(st.Command); err != nil {
			return fmt.Errorf("scenarios.txt:%d: %s: %w", st.Line, st.Command, err)
		}
	}
	return nil
}

// prepare creates the topic, and waits until the group coordinator exists.
func (p *player) prepare() error {
	p.topics = map[string]rawclient.Topic{"missing": {Name: p.name + "-missing", ID: [16]byte{1, 2, 3}}}
	if err := p.become("a"); err != nil {
		return err
	}

	p.addTopic("t", p.name, nil)
	p.await(func() bool {
		return ask[*kmsg.FindCoordinatorResponse](p, 3, &kmsg.FindCoordinatorRequest{CoordinatorKey: p.name}).ErrorCode == 0
	})

	p.setConfigs(arguments{"share.retry.backoff.ms": "0"}) // Kafka has no delays, and rejects this
	return p.err
}

// become makes the named member send the next requests, and connects it if necessary.
func (p *player) become(name string) (err error) {
	if p.members[name] == nil {
		// Kafka's clients use a UUID in base64.
		p.members[name] = &member{id: base64.RawURLEncoding.EncodeToString(fmt.Appendf(nil, "%16s", name))}
	}
	if p.member = p.members[name]; p.member.conn == nil {
		p.member.conn, err = rawclient.Dial(p.addr, rawclient.Options{ClientID: "client-" + name, Timeout: 2 * stepTimeout})
	}
	return err
}

func (p *player) disconnect(arguments) string {
	if p.member.conn != nil {
		_ = p.member.conn.Close()
		p.member.conn = nil
	}
	return "ok"
}

// addTopic creates a topic with two partitions, and waits until they have leaders.
func (p *player) addTopic(alias, name string, configs map[string]string) {
	topic, err := p.member.conn.CreateReplicatedTopic(name, 2, 1, configs)
	if p.err = errors.Join(p.err, err); p.err != nil {
		return
	}
	p.await(func() bool {
		found, err := rawtest.FindTopic(p.member.conn, name)
		p.topics[alias] = found
		return err == nil && p.hasLeader(topic, 0) && p.hasLeader(topic, 1)
	})
}

func (p *player) hasLeader(topic rawclient.Topic, partition int32) bool {
	_, _, err := p.member.conn.Offsets(topic, partition)
	return err == nil
}

// await polls until done returns true, a request fails or stepTimeout passes.
func (p *player) await(done func() bool) {
	for begin := time.Now(); !done() && p.err == nil && time.Since(begin) < stepTimeout; {
		p.pause(pollInterval)
	}
}

func (p *player) pause(d time.Duration) {
	select {
	case <-p.ctx.Done():
		p.err = context.Cause(p.ctx)
	case <-time.After(d):
	}
}

// step runs a command until its outcome is final.
func (p *player) step(text string) (outcome string, err error) {
	name, args := stepscript.ParseCommand(text)
	c, ok := commands[name]
	if !ok {
		return "", errors.New("unknown command")
	}
	if err := p.become(cmp.Or(args["by"], "a")); err != nil {
		return "", err
	}

	if c.observes && p.want == unknown {
		p.pause(settleTime)
	}
	p.await(func() bool {
		outcome = c.run(p, args)
		if p.want == unknown {
			return !transient.MatchString(outcome)
		}
		return outcome == p.want || !c.observes && !transient.MatchString(outcome)
	})

	if errors.Is(p.err, io.EOF) {
		p.err = nil
		p.disconnect(nil)
		return "closed", nil
	}
	return outcome, p.err
}

// ask sends a request. After a failure, which p.err holds, it returns an empty response.
func ask[R kmsg.Response](p *player, version int64, req kmsg.Request) R {
	req.SetVersion(int16(version))
	resp, err := rawclient.Roundtrip[R](p.member.conn, req)
	if err != nil {
		p.err = errors.Join(p.err, err)
		return req.ResponseKind().(R)
	}
	return resp
}

// group returns the scenario's group, unless the argument "group" names another.
func (p *player) group(a arguments) string {
	if a.Has("group") {
		return a["group"]
	}
	return p.name
}

// memberID returns the current member's ID, unless the argument "id" has another.
func (p *player) memberID(a arguments) string {
	if a.Has("id") {
		return a["id"]
	}
	return p.member.id
}

// alias returns the name in the scenario of the topic with this name or ID.
func (p *player) alias(name string, id [16]byte) string {
	for alias, topic := range p.topics {
		if topic.Name == name || topic.ID == id {
			return alias
		}
	}
	return "?"
}

// partition parses TOPIC/INDEX.
func (p *player) partition(text string) (rawclient.Topic, int32) {
	alias, index, _ := strings.Cut(text, "/")
	return p.topics[alias], int32(number(index))
}

// items returns the parts of a comma-separated list.
func items(list string) []string {
	return strings.FieldsFunc(list, func(r rune) bool { return r == ',' })
}

func number(text string) int64 {
	n, _ := strconv.ParseInt(text, 10, 64)
	return n
}

// first returns the first row of a response, or an empty one.
func first[T any](rows []T) (row T) {
	if len(rows) > 0 {
		return rows[0]
	}
	return row
}

// sorted formats the entries of a response.
func sorted(entries []string) string {
	slices.Sort(entries)
	return "[" + strings.Join(entries, ", ") + "]"
}

// outcomeOf returns the name of an error code, or success if there is none.
func outcomeOf(code int16, success string) string {
	if code == 0 {
		return success
	}
	return kerr.TypedErrorForCode(code).Message
}
