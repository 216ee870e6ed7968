package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// maxParallel limits the connections that wait at once. Brokers delay the close after a failure.
const maxParallel = 200

// prober sends all requests to one broker and collects the outcomes.
type prober struct {
	*fixture
	addr  string
	conns map[string]conn // by caller

	running sync.WaitGroup
	slots   chan struct{}

	mu       sync.Mutex
	outcomes table
	failures []error
}

// probe returns the outcomes of all cases on a new broker, and the APIs that it advertises. It
// fails if a caller without rights changes or learns anything.
func probe(ctx context.Context, addr string) (table, map[kmsg.Key]versions, error) {
	admin, err := login(addr, adminUser)
	if err != nil {
		return nil, nil, err
	}
	defer admin.Close()
	f, err := newFixture(ctx, admin, allCallers())
	if err != nil {
		return nil, nil, err
	}
	p := &prober{fixture: f, addr: addr, conns: make(map[string]conn), slots: make(chan struct{}, maxParallel), outcomes: make(table)}
	defer func() {
		for _, c := range p.conns {
			_ = c.Close()
		}
	}()
	p.probeUnprivileged()
	p.mayChange = true
	for _, c := range cases {
		p.probeCase(c, privileged(c.needs)...)
	}
	p.probeAdminSteps()
	return p.outcomes, f.apis, errors.Join(append(p.failures, f.err)...)
}

// allCallers returns the callers that need a user.
func allCallers() []caller {
	callers := []caller{noRights, describeOnly}
	for _, c := range cases {
		for _, next := range privileged(c.needs) {
			if !slices.ContainsFunc(callers, func(known caller) bool { return known.name == next.name }) {
				callers = append(callers, next)
			}
		}
	}
	return callers
}

func (p *prober) probeUnprivileged() {
	before := p.state()
	for _, s := range scenarios() {
		p.inBackground(func() {
			outcome, err := s.play(p.addr)
			p.record(row{"Login", s.name, anyVersion}, outcome, err)
		})
	}
	for _, c := range cases {
		p.probeCase(c, noLogin, noRights, describeOnly)
	}
	p.running.Wait()
	if after := p.state(); !slices.Equal(before, after) {
		p.failures = append(p.failures, fmt.Errorf("callers without rights changed the broker: removed %q, added %q", without(before, after), without(after, before)))
	}
}

func without(lines, others []string) []string {
	return slices.DeleteFunc(slices.Clone(lines), func(line string) bool { return slices.Contains(others, line) })
}

func (p *prober) inBackground(do func()) {
	p.slots <- struct{}{}
	p.running.Go(func() {
		defer func() { <-p.slots }()
		do()
	})
}

func (p *prober) record(r row, outcome string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.outcomes[r] = outcome
	if err != nil {
		p.failures = append(p.failures, fmt.Errorf("%s: %w", r, err))
	}
}

// probeCase sends a case's request as each caller, at every version that the broker advertises.
func (p *prober) probeCase(c testCase, callers ...caller) {
	api, ok := p.apis[c.key]
	for _, who := range callers {
		p.askAsCaller = func(req kmsg.Request) kmsg.Response { return p.askAs(who, req) }
		for p.version = max(api.min, c.since); ok && p.err == nil && p.version <= min(api.max, c.key.Request().MaxVersion()); p.version++ {
			req, r := c.request(p.fixture), row{c.name(), who.name, p.version}
			req.SetVersion(p.version)
			// A SASL request can end the connection's login, so it gets a connection of its own.
			if who.name == noLogin.name || c.key == kmsg.SASLHandshake || c.key == kmsg.SASLAuthenticate {
				p.inBackground(func() { p.sendOnce(r, who, req) })
			} else {
				p.send(r, who, req)
			}
		}
	}
}

func (p *prober) connect(who caller) (conn, error) {
	if who.name == noLogin.name {
		return dial(p.addr)
	}
	return login(p.addr, who.user())
}

// sendOnce sends a request on a new connection.
func (p *prober) sendOnce(r row, who caller, req kmsg.Request) {
	c, err := p.connect(who)
	if err != nil {
		p.record(r, "", err)
		return
	}
	defer c.Close()
	p.exchange(r, c, req)
}

// connOf returns the caller's connection, which it opens if necessary, and whether there is one.
func (p *prober) connOf(who caller) (conn, bool) {
	c, ok := p.conns[who.name]
	if !ok {
		if c, p.err = p.connect(who); p.err != nil {
			return c, false
		}
		p.conns[who.name] = c
	}
	return c, true
}

// askAs is fixture.ask on the caller's connection.
func (p *prober) askAs(who caller, req kmsg.Request) kmsg.Response {
	c, _ := p.connOf(who)
	return p.askOn(c, req)
}

// send sends a request on the caller's connection.
func (p *prober) send(r row, who caller, req kmsg.Request) {
	if c, ok := p.connOf(who); ok && !p.exchange(r, c, req) {
		_ = c.Close()
		delete(p.conns, who.name)
	}
}

// exchange records the outcome of a request, and reports whether there was a response.
func (p *prober) exchange(r row, c conn, req kmsg.Request) bool {
	resp, err := c.exchange(req)
	if resp == nil {
		p.record(r, closed, err)
		return false
	}
	if r.caller == noLogin.name || r.caller == noRights.name {
		err = p.checkNoLeak(req.AppendTo(nil), resp.AppendTo(nil))
	}
	p.record(r, summarize(resp, p.names), err)
	return true
}

func (p *prober) checkNoLeak(request, response []byte) error {
	for _, secret := range p.secrets() {
		if bytes.Contains(response, []byte(secret)) && !bytes.Contains(request, []byte(secret)) {
			return fmt.Errorf("the response reveals %q", secret)
		}
	}
	return nil
}

func (p *prober) probeAdminSteps() {
	for _, step := range slices.Concat(aclSteps(), userSteps(), quotaSteps()) {
		key := kmsg.Key(step.request.Key())
		if key == kmsg.DescribeACLs || key == kmsg.DescribeUserSCRAMCredentials || key == kmsg.DescribeClientQuotas {
			p.catchUp()
		}
		step.request.SetVersion(min(p.apis[key].max, step.request.MaxVersion()))
		p.send(row{key.Name() + " as the super user", step.name, anyVersion}, superUser, step.request)
	}
}
