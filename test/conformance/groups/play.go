package main

import (
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/base/delay"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
)

const (
	// expectedTimeout limits the wait for each expected response of a command. It is well below the
	// members' default session of 30 s, so a response that needs an expiry counts as missing.
	expectedTimeout = 15 * time.Second
	// After the expected ones, a command's responses are complete after quietPeriod without another.
	quietPeriod = 400 * time.Millisecond
	// responseTimeout limits how long a member may wait for the others.
	responseTimeout = 2 * time.Minute
)

// player runs the scenarios in order.
type player struct {
	broker    string // HOST:PORT
	run       string // prefix of group names, so that a broker can be tested repeatedly
	scenario  int
	members   map[string]*member
	responses chan response
}

// member is the client-side state of a consumer group member.
type member struct {
	name, id   string
	instance   *string
	generation int32
	// for the consumer protocol
	previous int32 // the epoch before generation
	owned    []kmsg.ConsumerGroupHeartbeatRequestTopic
}

type response struct {
	to   string // member name
	read func() string
	err  error
}

// play runs all commands against a broker and returns the scenarios with the actual responses. If
// recording is set, it does not wait for the responses that the scenarios list.
func play(ctx context.Context, broker, scenarios string, recording bool) (string, error) {
	p := &player{broker: broker, run: strconv.FormatInt(time.Now().UnixNano(), 36), responses: make(chan response, 100)}
	if err := p.prepare(ctx); err != nil {
		return "", err
	}
	var out strings.Builder
	remaining := commands(scenarios)
	for line := range strings.Lines(scenarios) {
		if line[0] == '\t' {
			continue
		}
		out.WriteString(line)
		if line == "\n" || line[0] == '#' {
			continue
		}
		if err := p.command(ctx, parse(line)); err != nil {
			return "", fmt.Errorf("%s: %w", strings.TrimSpace(line), err)
		}

		expected := 0
		if !recording {
			expected = strings.Count(remaining[0], "\n\t")
		}
		remaining = remaining[1:]

		actual, err := p.collect(ctx, expected)
		if err != nil {
			return "", fmt.Errorf("%s: %w", strings.TrimSpace(line), err)
		}
		for _, text := range actual {
			fmt.Fprintf(&out, "\t%s\n", text)
		}
	}
	return out.String(), nil
}

// prepare creates the topics and waits until the group coordinator is available.
func (p *player) prepare(ctx context.Context) error {
	create := kmsg.NewPtrCreateTopicsRequest()
	create.Version, create.TimeoutMillis = 5, 30_000
	for _, name := range []string{"t", "u"} {
		topic := kmsg.NewCreateTopicsRequestTopic()
		topic.Topic, topic.NumPartitions, topic.ReplicationFactor = name, 2, 1
		create.Topics = append(create.Topics, topic)
	}
	if _, err := p.roundTrip(create); err != nil {
		return err
	}
	for ready := 0; ready < 5; {
		if err := pause(ctx, quietPeriod); err != nil {
			return err
		}
		find := kmsg.NewPtrFindCoordinatorRequest()
		find.Version, find.CoordinatorKey = 2, "g"
		if _, err := p.roundTrip(find); err != nil {
			return err
		}
		heartbeat := kmsg.NewPtrHeartbeatRequest()
		// several partitions of __consumer_offsets
		heartbeat.Version, heartbeat.Group = 4, fmt.Sprint("g", ready)
		r, err := p.roundTrip(heartbeat)
		if err != nil {
			return err
		}
		if r.(*kmsg.HeartbeatResponse).ErrorCode == kerr.UnknownMemberID.Code {
			ready++
		}
	}
	return nil
}

func pause(ctx context.Context, d time.Duration) error {
	delay.Sleep(ctx, d)
	return context.Cause(ctx)
}

// begin sends a request on a new connection. receive waits for the response, and closes it.
func (p *player) begin(r kmsg.Request) (receive func() (kmsg.Response, error)) {
	c, err := rawclient.Dial(p.broker, rawclient.Options{Timeout: responseTimeout})
	if err != nil {
		return func() (kmsg.Response, error) { return nil, err }
	}

	err = c.Send(r)
	return func() (kmsg.Response, error) {
		defer c.Close()
		if err != nil {
			return nil, err
		}
		return c.Receive()
	}
}

func (p *player) roundTrip(r kmsg.Request) (kmsg.Response, error) { return p.begin(r)() }

// send sends a request, and waits for the response unless that may depend on other members. collect
// calls read to format the response.
func (p *player) send(to string, r kmsg.Request, read func(kmsg.Response) string) {
	// The request must be sent before the next command, which could otherwise overtake it.
	receive := p.begin(r)
	deliver := func() {
		a, err := receive()
		p.responses <- response{to: to, read: func() string { return read(a) }, err: err}
	}

	if key := kmsg.Key(r.Key()); key == kmsg.JoinGroup || key == kmsg.SyncGroup {
		go deliver()
	} else {
		deliver()
	}
}

// collect waits for the expected number of responses, and gathers more until quietPeriod passes
// without one. It returns those that have arrived, sorted by member name.
func (p *player) collect(ctx context.Context, expected int) (actual []string, err error) {
	for {
		wait := quietPeriod
		if len(actual) < expected {
			wait = expectedTimeout
		}

		select {
		case a := <-p.responses:
			if a.err != nil {
				return nil, a.err
			}
			actual = append(actual, a.to+": "+a.read())
		case <-time.After(wait):
			slices.Sort(actual)
			return actual, nil
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// command is one line of a scenario.
type command struct {
	name  string
	words []string
	set   map[string]string
}

func parse(line string) command {
	line, _, _ = strings.Cut(line, differenceMark)
	words := strings.Fields(line)
	c := command{name: words[0], set: map[string]string{}}
	for _, word := range words[1:] {
		if key, value, ok := strings.Cut(word, "="); ok {
			c.set[key] = value
		} else {
			c.words = append(c.words, word)
		}
	}
	return c
}

func (c command) text(key, fallback string) string {
	if value, ok := c.set[key]; ok {
		return value
	}
	return fallback
}

// version returns the API version that follows the member's name.
func (c command) version(fallback int16) int16 {
	if len(c.words) > 1 && strings.HasPrefix(c.words[1], "v") {
		return int16(number(c.words[1][1:]))
	}
	return fallback
}

func (c command) millis(key string, fallback time.Duration) int32 {
	if d, err := time.ParseDuration(c.set[key]); err == nil {
		fallback = d
	}
	return int32(fallback.Milliseconds())
}

func (p *player) member(name string) *member {
	if p.members[name] == nil {
		p.members[name] = &member{name: name, generation: -1}
	}
	return p.members[name]
}

// command runs one command as a member or an operator.
func (p *player) command(ctx context.Context, c command) error {
	group := fmt.Sprintf("%s-%d-%s", p.run, p.scenario, c.text("group", "g"))
	if c.set["group"] == "none" {
		group = ""
	}
	switch c.name {
	case "describe-consumers":
		p.describeConsumers(group)
		return nil
	case "list":
		p.list(c, group)
		return nil
	case "settle":
		return p.settle(ctx, c, group)
	case "new":
		p.scenario++
		p.members = map[string]*member{}
		return nil
	case "pass":
		d, err := time.ParseDuration(c.words[0])
		if err != nil {
			return fmt.Errorf("invalid duration: %w", err)
		}
		return pause(ctx, d)
	case "leave", "evict":
		p.leave(c, group)
		return nil
	case "committed", "describe", "delete", "delete-offsets":
		p.administer(c, group)
		return nil
	}
	if len(c.words) == 0 {
		return errors.New("missing member name")
	}
	m := *p.member(c.words[0])
	switch epoch := c.text("generation", c.set["epoch"]); epoch {
	case "":
	case "previous":
		m.generation = m.previous
	case "next":
		m.generation++
	default:
		m.generation = int32(number(epoch))
	}
	switch c.name {
	case "beat":
		r, read := p.beat(c, group, m)
		p.send(m.name, r, read)
	case "fetch":
		p.fetch(group, m)
	case "join":
		p.join(c, group)
	case "restart":
		p.member(m.name).id, p.member(m.name).generation = "", -1
	case "sync":
		p.sync(c, group, m)
	case "heartbeat":
		r := kmsg.NewPtrHeartbeatRequest()
		r.Version, r.Group, r.Generation, r.MemberID, r.InstanceID = 4, group, m.generation, m.id, m.instance
		p.send(m.name, r, func(a kmsg.Response) string { return code(a.(*kmsg.HeartbeatResponse).ErrorCode) })
	case "commit":
		p.commit(c, group, m)
	default:
		return errors.New("unknown command")
	}
	return nil
}

// code returns Kafka's name for an error code.
func code(n int16) string {
	if err := kerr.ErrorForCode(n); err != nil {
		return err.(*kerr.Error).Message
	}
	return "ok"
}

// subscription encodes a consumer's protocol metadata.
func subscription(topics string) []byte {
	names := strings.Split(topics, ",")
	b := binary.BigEndian.AppendUint32([]byte{0, 1}, uint32(len(names)))
	for _, name := range names {
		b = append(binary.BigEndian.AppendUint16(b, uint16(len(name))), name...)
	}
	return append(b, 0xff, 0xff, 0xff, 0xff, 0, 0, 0, 0) // no user data and no owned partitions
}
