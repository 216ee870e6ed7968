package consumer

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/oncemq/oncemq/internal/consumergroup/store"
)

// Epoch is a group epoch, an assignment epoch or a member epoch. It starts at 1.
type Epoch int32

// The member epochs with which a request joins or leaves.
const (
	JoinEpoch  Epoch = 0
	LeaveEpoch Epoch = -1
	// StaticLeaveEpoch keeps a static member's partitions for its next instance.
	StaticLeaveEpoch Epoch = -2
)

// TopicPartitions are partitions of one topic. Name is ignored in requests.
type TopicPartitions struct {
	ID         [16]byte
	Name       string
	Partitions []int32
}

// Heartbeat is a ConsumerGroupHeartbeat request. A nil field is null on the wire, and means
// unchanged.
type Heartbeat struct {
	Group, Member        string
	Epoch                Epoch
	Instance, Rack       *string
	ClientID, ClientHost string
	RebalanceTimeout     store.Millis // -1: unchanged
	Topics               []string
	Regex                *string // empty: none
	Assignor             *string
	Owned                []TopicPartitions
	// RequireID means that the client must generate its member ID (KIP-1082, v1+).
	RequireID bool
	// MayDescribe reports whether the sender's regex may match a topic; nil allows all. A Task may
	// call it after the response was sent.
	MayDescribe func(topic string) bool
}

// Heartbeated is a ConsumerGroupHeartbeat response. With Err, all other fields are zero.
type Heartbeated struct {
	Err               error
	Member            string
	Epoch             Epoch
	HeartbeatInterval store.Millis
	Assignment        []TopicPartitions // nil: unchanged
}

// Request is a valid Heartbeat. It shares no slice with the Heartbeat.
type Request struct {
	heartbeat Heartbeat  // without Topics and Owned
	topics    *topicList // nil: unchanged
	owned     map[partitionID]struct{}
	reported  digest // of owned; 0 without a list

	// ChangeErr, if not nil, rejects a heartbeat that would change a member's subscription or other
	// details, whose record may take megabytes. It does not apply to a join.
	ChangeErr error
}

// partitionID is a partition as the consumer protocol names it.
type partitionID struct {
	topic [16]byte
	index int32
}

// Check validates a heartbeat, and does the work that grows with its size. It needs no Groups, so
// any goroutine may call it. Errors wrap ErrDisabled, ErrInvalidRequest, ErrUnsupportedAssignor or
// ErrInvalidRegex.
func (s Settings) Check(h *Heartbeat) (*Request, error) {
	if s.Disabled {
		return nil, ErrDisabled
	}
	if problem := cmp.Or(h.checkFields(), h.checkSize()); problem != "" {
		return nil, fmt.Errorf("%w: %s", ErrInvalidRequest, problem)
	}
	if h.Assignor != nil && !slices.Contains(s.Assignors, *h.Assignor) {
		return nil, fmt.Errorf("%w %.100q: must be one of %s", ErrUnsupportedAssignor, *h.Assignor, strings.Join(s.Assignors, ", "))
	}
	if pattern := text(h.Regex); pattern != "" {
		if _, err := checkRegex(pattern); err != nil {
			return nil, err
		}
	}
	r := &Request{heartbeat: *h}
	r.heartbeat.Topics, r.heartbeat.Owned = nil, nil
	if h.Topics != nil {
		r.topics = newTopicList(h.Topics)
	}
	if h.Owned != nil {
		r.owned = map[partitionID]struct{}{}
		r.reported = emptyDigest
		for _, t := range h.Owned {
			for _, index := range t.Partitions {
				r.addOwned(partitionID{t.ID, index})
			}
		}
	}
	return r, nil
}

// addOwned adds a partition of the request's list, which may have duplicates.
func (r *Request) addOwned(p partitionID) {
	if _, ok := r.owned[p]; !ok {
		r.owned[p] = struct{}{}
		r.reported = r.reported.with(p)
	}
}

// checkFields returns the first of Kafka's rules that h breaks, or "".
func (h *Heartbeat) checkFields() string {
	blank := func(s *string) bool { return s != nil && strings.TrimSpace(*s) == "" }
	switch {
	case blank(&h.Member) && (h.RequireID || h.Epoch > 0 || h.Epoch == LeaveEpoch):
		return "member ID is empty"
	case blank(&h.Group):
		return "group ID is empty"
	case blank(h.Instance):
		return "instance ID is empty"
	case blank(h.Rack):
		return "rack ID is empty"
	case h.Epoch < StaticLeaveEpoch:
		return fmt.Sprintf("member epoch %d is below -2", h.Epoch)
	case h.Epoch == StaticLeaveEpoch && h.Instance == nil:
		return "member epoch -2 needs an instance ID"
	case h.Epoch != JoinEpoch:
		return ""
	case h.RebalanceTimeout == -1:
		return "a joining member must send its rebalance timeout"
	case h.Owned == nil || len(h.Owned) > 0:
		return "a joining member must send an empty list of partitions"
	case h.Topics == nil && h.Regex == nil:
		return "a joining member must send topic names or a regular expression"
	}
	return ""
}

// checkSize returns the first limit that h exceeds, or "".
func (h *Heartbeat) checkSize() string {
	owned := 0
	for _, t := range h.Owned {
		owned += len(t.Partitions)
	}
	switch {
	case max(len(h.Group), len(h.Member), len(h.ClientID), len(h.ClientHost), len(text(h.Instance)), len(text(h.Rack))) > store.NameMax:
		return fmt.Sprintf("a group, member, client, instance or rack ID is longer than %d bytes", store.NameMax)
	case namesBytes(h.Topics) > topicListBytesMax:
		return fmt.Sprintf("the subscribed topic names take more than %d MiB", topicListBytesMax>>20)
	case owned > partitionsMax:
		return fmt.Sprintf("the member reports more than %d partitions", partitionsMax)
	}
	return ""
}

// isFull reports whether the request has all fields. A client sends such a request after most
// errors, when it may have missed a response.
func (r *Request) isFull() bool {
	return r.heartbeat.RebalanceTimeout != -1 && (r.topics != nil || r.heartbeat.Regex != nil) && r.owned != nil
}

// owns reports whether the sender may own p. A request without the list may own anything.
func (r *Request) owns(p partition) bool {
	_, ok := r.owned[p.byID()]
	return ok || r.owned == nil
}

// text returns *s, or "" for nil.
func text(s *string) string {
	if s == nil {
		return ""
	}
	return *s
}

// nullable is the inverse of text.
func nullable(s string) *string {
	if s == "" {
		return nil
	}
	return &s
}
