package sharegroup

import (
	"encoding/binary"
	"fmt"
	"hash/fnv"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// Epoch is a group epoch or a member epoch. It starts at 1.
type Epoch int32

// The member epochs with which a request joins or leaves.
const (
	JoinEpoch  Epoch = 0
	LeaveEpoch Epoch = -1
)

// memberIDMax is Kafka's limit on the member IDs that clients generate, in bytes.
const memberIDMax = 36

// Heartbeat is a ShareGroupHeartbeat request. A nil field is null on the wire, and means unchanged.
type Heartbeat struct {
	Group, Member        string
	Epoch                Epoch
	Rack                 *string
	ClientID, ClientHost string
	Topics               []string
}

// Heartbeated is a ShareGroupHeartbeat response. With Err, all other fields are zero.
type Heartbeated struct {
	Err               error
	Epoch             Epoch
	HeartbeatInterval store.Millis
	Assignment        []Topic // nil: unchanged
}

// Topic is a topic with all its partitions.
type Topic struct {
	Name       string
	ID         [16]byte
	Partitions int32
	mirror     bool
}

// Request is a valid Heartbeat. It shares no slice with the Heartbeat.
type Request struct {
	heartbeat Heartbeat
	// Confirmed means that the topics include all that were created before the request arrived.
	Confirmed bool
}

// Check validates a heartbeat and sorts its topics. It needs no Groups, so any goroutine may call
// it. The error wraps ErrInvalidRequest.
func Check(h Heartbeat) (Request, error) {
	if problem := h.problem(); problem != "" {
		return Request{}, fmt.Errorf("%w: %s", ErrInvalidRequest, problem)
	}

	// A member keeps the slice, and only its distinct names count toward the memory limits.
	sorted := slices.Clone(h.Topics)
	slices.Sort(sorted)
	h.Topics = slices.Clone(slices.Compact(sorted))
	return Request{heartbeat: h}, nil
}

// problem returns the first rule or limit that h breaks, or "".
func (h *Heartbeat) problem() string {
	blank := func(s string) bool { return strings.TrimSpace(s) == "" }
	names := 0
	for _, topic := range h.Topics {
		names += 1 + len(topic)
	}

	switch {
	case blank(h.Member) || len(h.Member) > memberIDMax:
		return fmt.Sprintf("member ID must have 1 to %d bytes", memberIDMax)
	case blank(h.Group):
		return "group ID is empty"
	case h.Rack != nil && blank(*h.Rack):
		return "rack ID is empty"
	case h.Epoch < LeaveEpoch:
		return fmt.Sprintf("member epoch %d is below -1", h.Epoch)
	case h.Epoch == JoinEpoch && len(h.Topics) == 0:
		return "a joining member must send topic names"
	case max(len(h.Group), len(h.ClientID), len(h.ClientHost)) > store.NameMax || h.Rack != nil && len(*h.Rack) > store.NameMax:
		return fmt.Sprintf("a group, client or rack ID is longer than %d bytes", store.NameMax)
	case names > topicListBytesMax:
		return fmt.Sprintf("the subscribed topic names take more than %d MiB", topicListBytesMax>>20)
	}
	return ""
}

// Heartbeat handles ShareGroupHeartbeat. A rejected request changes at most its member's session.
func (g *Groups) Heartbeat(now store.Time, r Request) Heartbeated {
	a, err := g.heartbeat(now, &r)
	a.Err = err
	return a
}

func (g *Groups) heartbeat(now store.Time, r *Request) (Heartbeated, error) {
	h := &r.heartbeat

	// Kafka responds to any member of a missing group with GROUP_ID_NOT_FOUND, which ends a Java
	// consumer. Here a group can vanish under its members, by expiry or with __consumer_offsets, so
	// they get the error on which they join again.
	find := g.findOrNew
	if h.Epoch == LeaveEpoch {
		find = g.find
	}
	gr, err := find(h.Group)
	if err != nil {
		return Heartbeated{}, err
	}

	m := gr.members[h.Member]
	switch {
	case h.Epoch == JoinEpoch:
	case m == nil:
		return Heartbeated{}, store.ErrUnknownMember
	case h.Epoch == LeaveEpoch:
		m.remove(store.ShareMembersChanged, store.ReasonLeft)
		return Heartbeated{Epoch: LeaveEpoch}, nil
	case h.Epoch != m.epoch && h.Epoch != m.previous:
		return Heartbeated{}, fmt.Errorf("%w: got %d, want %d; join again", ErrFencedEpoch, h.Epoch, m.epoch)
	}

	// A member is alive even if the coordinator cannot serve its request at the moment.
	if m != nil {
		m.renewSession(now)
	}
	return gr.serve(now, m, r)
}

// serve executes an accepted heartbeat. m is nil for a new member.
func (gr *group) serve(now store.Time, m *member, r *Request) (Heartbeated, error) {
	g, h := gr.owner, &r.heartbeat
	p := h.appliedTo(m)
	changed := m == nil || !p.sameDetails(&m.profile)
	// After any error a client sends its topics again, and may have missed a response.
	resend := changed || h.Topics != nil || h.Epoch != m.epoch
	a := Heartbeated{Epoch: p.epoch, HeartbeatInterval: gr.settings().HeartbeatInterval}

	switch {
	case !resend && (g.topics == nil || m.checked == g.topicsVersion):
		return a, nil
	case g.topics == nil:
		return Heartbeated{}, ErrNoTopics
	case changed && g.writeErr != nil:
		return Heartbeated{}, g.writeErr
	}

	if changed {
		if err := gr.checkGrowth(m, &p); err != nil {
			return Heartbeated{}, err
		}
	}
	if err := gr.subscribe(now, &p, r); err != nil {
		return Heartbeated{}, err
	}

	assignment := assignmentOf(p.topics, g.topics)
	p.assigned = hashOf(assignment)
	reassigned := m == nil || p.assigned != m.assigned
	if resend || reassigned {
		a.Assignment = assignment
	}
	if !changed && !reassigned {
		m.checked = g.topicsVersion
		return a, nil
	}

	// The member may use new topics at once. Without a record it only gets them again next time.
	if g.writeErr != nil {
		return a, nil
	}

	a.Epoch = gr.update(now, p, h.Epoch)
	return a, nil
}

// subscribe writes the origins that a member's topics lack, and moves those of mirrors.
func (gr *group) subscribe(now store.Time, p *profile, r *Request) error {
	g := gr.owner
	if g.writeErr != nil {
		return nil
	}

	missing, full := gr.missingOrigins(p.topics)
	if len(missing) > 0 && !r.Confirmed {
		return ErrUnconfirmed
	}
	for _, topic := range missing {
		gr.putOrigin(now, lookUp(g.topics, topic))
	}

	// A promotion leaves no trace of the mirror, and may come before the next FollowTopics.
	for _, topic := range p.topics {
		if g.topics.IsMirror(topic) {
			gr.follow(now, lookUp(g.topics, topic))
		}
	}

	if full && r.heartbeat.Topics != nil {
		g.store.Emit(store.Event{Kind: store.ShareOriginsFull, Group: gr.name})
	}
	return nil
}

// update writes a new or changed member, whose request had the epoch sent, and returns its new epoch.
func (gr *group) update(now store.Time, p profile, sent Epoch) Epoch {
	isNew := gr.members[p.id] == nil
	gr.create()
	gr.bumpEpoch()

	p.epoch, p.previous = gr.epoch, sent
	m := gr.put(p)
	m.checked = gr.owner.topicsVersion
	gr.owner.store.Write(p.record(gr.name))

	if isNew {
		m.renewSession(now)
		m.emit(store.ShareMembersChanged, store.ReasonJoined)
	}
	return p.epoch
}

// appliedTo returns the profile of m, which may be nil, with the fields that h has.
func (h *Heartbeat) appliedTo(m *member) (p profile) {
	if m != nil {
		p = m.profile
	}

	p.id, p.clientID, p.clientHost = h.Member, h.ClientID, h.ClientHost
	if h.Rack != nil {
		p.rack = *h.Rack
	}
	if h.Topics != nil && !slices.Equal(p.topics, h.Topics) {
		p.topics = h.Topics
	}
	return p
}

// sameDetails reports whether p, a result of appliedTo, has what its member had sent before. That
// keeps the old slice of an unchanged subscription, so the time does not depend on its size.
func (p *profile) sameDetails(old *profile) bool {
	sameTopics := len(p.topics) == len(old.topics) && (len(p.topics) == 0 || &p.topics[0] == &old.topics[0])
	return sameTopics && p.rack == old.rack && p.clientID == old.clientID && p.clientHost == old.clientHost
}

// assignmentOf returns those of the named topics that exist. It is never nil.
func assignmentOf(names []string, topics Topics) []Topic {
	assignment := make([]Topic, 0, len(names))
	for _, name := range names {
		if t := lookUp(topics, name); t.Partitions > 0 {
			assignment = append(assignment, t)
		}
	}
	return assignment
}

// hashOf returns what the log has instead of an assignment, which follows from the subscription.
func hashOf(assignment []Topic) uint64 {
	h := fnv.New64a()
	for _, t := range assignment {
		h.Write(binary.BigEndian.AppendUint32(t.ID[:], uint32(t.Partitions)))
	}
	return h.Sum64()
}
