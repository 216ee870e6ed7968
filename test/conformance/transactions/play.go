package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/testutil/rawtest"
	"github.com/oncemq/oncemq/internal/tools/verify/rawclient"
	"github.com/oncemq/oncemq/test/internal/stepscript"
)

const (
	pollInterval = 2 * time.Millisecond
	// stepTimeout limits a step with all its retries. No step is expected to reach it.
	stepTimeout = time.Minute
)

// transient matches the outcomes after which a client would repeat its request.
var transient = regexp.MustCompile(`CONCURRENT_TRANSACTIONS|COORDINATOR_LOAD|COORDINATOR_NOT_AVAILABLE|NOT_COORDINATOR|NOT_LEADER|NOT_ENOUGH_REPLICAS`)

type arguments = stepscript.Arguments

// player sends the requests of one scenario to a cluster of one broker. The scenario's name is that
// of its transactional ID, its consumer group and its topic, which has two partitions.
type player struct {
	ctx   context.Context
	addr  string
	name  string
	topic rawclient.Topic
	conns map[string]*rawclient.Client // by the argument "connection"
	conn  *rawclient.Client            // of the current step
	err   error                        // why a request of the current step got no response

	// id and epoch are the latest that the broker has returned, and ids has all its producer IDs.
	id    int64
	epoch int16
	ids   []int64
	// member is the only member of the consumer group, once it has joined.
	member string
}

// play returns the outcome of each step.
func play(ctx context.Context, addr string, s stepscript.Script, _ func(stepscript.Step) string) (outcomes []string, err error) {
	p := new(player)
	defer func() { p.close() }()
	for _, st := range s.Steps {
		if st.Scenario != p.name {
			p.close()
			p = &player{ctx: ctx, addr: addr, name: st.Scenario, conns: make(map[string]*rawclient.Client)}
			if err := p.prepare(); err != nil {
				return nil, fmt.Errorf("prepare scenario %s: %w", st.Scenario, err)
			}
		}
		outcome, err := p.step(st.Command)
		if err != nil {
			return nil, fmt.Errorf("scenarios.txt:%d: %s: %w", st.Line, st.Command, err)
		}
		outcomes = append(outcomes, outcome)
	}
	return outcomes, nil
}

func (p *player) close() {
	for _, c := range p.conns {
		_ = c.Close()
	}
}

// connect makes the named connection the current one, and opens it if necessary.
func (p *player) connect(name string) (err error) {
	if p.conn = p.conns[name]; p.conn == nil {
		if p.conn, err = rawclient.Dial(p.addr, rawclient.Options{Timeout: stepTimeout}); err == nil {
			p.conns[name] = p.conn
		}
	}
	return err
}

// prepare creates the topic, and waits until its partitions have leaders and both coordinators
// exist.
func (p *player) prepare() (err error) {
	if err := p.connect(""); err != nil {
		return err
	}
	if p.topic, err = rawtest.CreateTopic(p.conn, p.name, 2); err != nil {
		return err
	}
	return p.await(func() bool {
		group := ask[*kmsg.FindCoordinatorResponse](p, 3, &kmsg.FindCoordinatorRequest{CoordinatorKey: p.name})
		id := ask[*kmsg.FindCoordinatorResponse](p, 3, &kmsg.FindCoordinatorRequest{CoordinatorKey: p.name, CoordinatorType: 1})
		return group.ErrorCode|id.ErrorCode == 0 && p.latest(nil) == "0" && p.latest(arguments{"partition": "1"}) == "0"
	})
}

// await polls until done returns true, or a request fails.
func (p *player) await(done func() bool) error {
	ctx, cancel := context.WithTimeout(p.ctx, stepTimeout)
	defer cancel()
	for !done() && p.err == nil {
		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-time.After(pollInterval):
		}
	}
	return p.err
}

// step runs a command until its outcome is not transient. It then waits for any markers, which both
// brokers write after they have responded to EndTxn.
func (p *player) step(command string) (outcome string, err error) {
	name, args := stepscript.ParseCommand(command)
	run, ok := commands[name]
	if !ok {
		return "", errors.New("unknown command")
	}
	if err := p.connect(args["connection"]); err != nil {
		return "", err
	}
	err = p.await(func() bool {
		outcome = run(p, args)
		return !transient.MatchString(outcome) && strings.HasPrefix(outcome, args["until"])
	})
	if errors.Is(err, io.EOF) {
		p.err = nil
		delete(p.conns, args["connection"])
		return "closed", p.conn.Close()
	}
	if err != nil {
		return "", fmt.Errorf("after %q: %w", outcome, err)
	}
	return outcome, p.await(func() bool { return !strings.HasPrefix(p.describe(nil), "Prepare") })
}

// ask sends a request. After a failure, which p.err holds, it returns an empty response.
func ask[R kmsg.Response](p *player, version int64, req kmsg.Request) R {
	req.SetVersion(int16(version))
	resp, err := rawclient.Roundtrip[R](p.conn, req)
	if err != nil {
		p.err = errors.Join(p.err, err)
		return req.ResponseKind().(R)
	}
	return resp
}

// first returns the first row of a response, or an empty one.
func first[T any](rows []T) (row T) {
	if len(rows) > 0 {
		return rows[0]
	}
	return row
}

// outcomeOf returns the name of an error code, or success if there is none.
func outcomeOf(code int16, success string) string {
	if code == 0 {
		return success
	}
	return kerr.TypedErrorForCode(code).Message
}
