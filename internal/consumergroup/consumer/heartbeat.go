package consumer

import (
	"fmt"
	"slices"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// ConsumerHeartbeat handles ConsumerGroupHeartbeat. A rejected request changes nothing.
func (g *Groups) ConsumerHeartbeat(now store.Time, r *Request) Heartbeated {
	var a Heartbeated
	var err error
	switch h, gr := &r.heartbeat, g.groups[r.heartbeat.Group]; {
	case h.Epoch == JoinEpoch:
		a, err = g.joinConsumer(now, r)
	case gr == nil:
		err = g.notFound(h.Group)
	case h.Epoch < JoinEpoch:
		a, err = gr.leave(now, h)
	default:
		a, err = gr.heartbeat(now, r)
	}
	a.Err = err
	return a
}

// notFound returns the error for a name that is not a consumer group's.
func (g *Groups) notFound(name string) error {
	if err := g.CheckNotShare(name); err != nil {
		return err
	}
	if g.Has(name) {
		return fmt.Errorf("%w: %.100q is a classic group", store.ErrGroupNotFound, name)
	}
	return fmt.Errorf("%w: %.100q", store.ErrGroupNotFound, name)
}

// joinConsumer handles member epoch 0: a new member, a fenced one, or a new instance of a static
// one.
func (g *Groups) joinConsumer(now store.Time, r *Request) (Heartbeated, error) {
	h := &r.heartbeat
	p := profile{id: h.Member, instance: text(h.Instance), topics: newTopicList(nil)}
	if p.id == "" {
		p.id = g.newID()
	}
	r.update(&p)
	gr := g.groups[h.Group]
	if gr == nil {
		var err error
		if gr, err = g.create(now, h.Group, &p); err != nil {
			return Heartbeated{}, err
		}
	}
	m, err := gr.predecessor(&p)
	if err == nil {
		err = gr.checkProfile(m, &p)
	}
	if err != nil {
		return Heartbeated{}, err
	}
	return gr.serve(now, m, p, r), nil
}

var errMemberIDInUse = fmt.Errorf("%w: the member ID is in use with a different instance ID", ErrInvalidRequest)

// predecessor returns the member whose place a joining member takes, or nil.
func (gr *group) predecessor(p *profile) (*member, error) {
	byID, byInstance := gr.members[p.id], gr.instances[p.instance]
	switch {
	case byID != nil && byID.instance != p.instance:
		return nil, errMemberIDInUse
	case byID != nil:
		return byID, nil
	case byInstance != nil && byInstance.epoch != StaticLeaveEpoch && !byInstance.isClassic() && !p.isClassic():
		return nil, fmt.Errorf("%w: %.100q", ErrUnreleasedInstance, p.instance)
	}
	return byInstance, nil
}

// sender looks up the member that has sent h.
func (gr *group) sender(h *Heartbeat) (*member, error) {
	m, err := gr.member(h.Member, text(h.Instance))
	if err == nil && m.isClassic() {
		return nil, store.ErrUnknownMember
	}
	return m, err
}

// heartbeat handles a positive member epoch.
func (gr *group) heartbeat(now store.Time, r *Request) (Heartbeated, error) {
	h := &r.heartbeat
	m, err := gr.sender(h)
	if err != nil {
		return Heartbeated{}, err
	}
	if m.isBehind(r) && (h.Epoch != m.previous || !m.explains(r)) {
		return Heartbeated{}, fmt.Errorf("%w: got %d, want %d; give up all partitions and rejoin", ErrFencedEpoch, h.Epoch, m.epoch)
	}
	p := m.profile
	r.update(&p)
	if r.ChangeErr != nil && !m.equal(&p) {
		return Heartbeated{}, r.ChangeErr
	}
	if err := gr.checkProfile(m, &p); err != nil {
		return Heartbeated{}, err
	}
	return gr.serve(now, m, p, r), nil
}

// isBehind reports whether r, unless it is a join, has another epoch than the member.
func (m *member) isBehind(r *Request) bool {
	return r.heartbeat.Epoch != JoinEpoch && r.heartbeat.Epoch != m.epoch
}

// explains reports whether a lost response explains r: all partitions that it lists are assigned to
// the member. Unlike Kafka, it accepts a request without the list, which librdkafka sends after a
// timeout.
func (m *member) explains(r *Request) bool {
	owned, _ := m.assigned.split(r.owns)
	return r.owned == nil || len(owned) == len(r.owned)
}

// update applies the fields that the request has.
func (r *Request) update(p *profile) {
	h := &r.heartbeat
	p.clientID, p.clientHost = h.ClientID, h.ClientHost
	if h.Rack != nil {
		p.rack = *h.Rack
	}
	if h.RebalanceTimeout != -1 {
		p.rebalanceTimeout = h.RebalanceTimeout
	}
	if r.topics != nil {
		p.topics = r.topics
	}
	if h.Regex != nil {
		p.regex = *h.Regex
	}
	if h.Assignor != nil {
		p.assignor = *h.Assignor
	}
}

// serve executes an accepted heartbeat. m is nil for a new member.
func (gr *group) serve(now store.Time, m *member, p profile, r *Request) Heartbeated {
	g := gr.owner
	m, bumped := gr.setProfile(now, m, p, "")
	m.maybeResolve(now, r.heartbeat.MayDescribe)
	gr.maybeAssign(now)
	m.noteReport(r)

	// Unlike in Kafka, a request with the previous epoch does not move the member on. It may be an
	// old one that was delayed, so it must release nothing. And the member must learn its epoch
	// before the next step, or a second lost response would fence it.
	behind := m.isBehind(r)
	changed := !behind && (bumped || !m.isSettled()) && m.reconcile(r.owns)
	switch {
	case len(m.revoking) == 0:
		g.StopTimer(&m.rebalance)
	case changed:
		m.startRebalanceTimeout(now)
	}
	m.renewSession(now)

	a := Heartbeated{Member: m.id, Epoch: m.epoch, HeartbeatInterval: g.timing(gr.name).HeartbeatInterval}
	if changed || behind || r.isFull() || m.mayLackAssignment(r) {
		a.Assignment = m.toSend().topics()
	}
	return a
}

// leave handles the member epochs -1 and -2.
func (gr *group) leave(now store.Time, h *Heartbeat) (Heartbeated, error) {
	m, err := gr.sender(h)
	switch {
	case err != nil:
		return Heartbeated{}, err
	case h.Epoch == LeaveEpoch:
		m.remove(now, m.cause(store.ReasonLeft, ""))
		gr.afterRemoval(now)
	case m.epoch != StaticLeaveEpoch:
		// The session keeps running, and limits the wait for the next instance.
		gr.owner.StopTimer(&m.rebalance)
		assigned := slices.Clone(m.assigned)
		for i := range assigned {
			assigned[i].since = 0
		}
		m.setProgress(progress{epoch: StaticLeaveEpoch, assigned: assigned})
		m.writeProgress()
	}
	return Heartbeated{Member: h.Member, Epoch: h.Epoch}, nil
}
