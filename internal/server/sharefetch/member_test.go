package sharefetch_test

import (
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/oncemq/oncemq/internal/kafka/batch"
	"github.com/oncemq/oncemq/internal/server/errcode"
	"github.com/oncemq/oncemq/internal/testutil/kafkatest"
)

// maxWait is how long a member's fetches wait.
const maxWait = 500 * time.Millisecond

// These name the empty request and the empty response.
const (
	samePartitions = "" // a ShareFetch that neither changes its session nor acknowledges
	noAcks         = "" // a ShareAcknowledge without partitions
	nothing        = "" // a response without records or errors
	noError        = "" // the same for a ShareAcknowledge
)

// member sends the requests of one share session for one topic.
//
// A request is a list of clauses, with "; " between them:
//
//	partitions 0 1                          names partitions, which a fetch adds to its session
//	forget partition 0                      removes one from the session
//	partition 0: accept offsets 3-5         acknowledges offsets 3, 4 and 5
//	partition 0: accept,reject offsets 3-4  has a type for each offset
//
// A response is formatted as its error, or as the partitions that have records or errors:
//
//	partition 0: offsets 3-5 (attempt 2); partition 1: acknowledgment error INVALID_REQUEST
type member struct {
	*kafkatest.Client
	topic [16]byte
	// next has all of the next request but its partitions.
	next kmsg.ShareFetchRequest
	// took is the duration of the latest request.
	took time.Duration
}

func newMember(c *kafkatest.Client, topic [16]byte, id string) *member {
	return &member{Client: c, topic: topic, next: kmsg.ShareFetchRequest{
		Version:       2,
		GroupID:       new("g"),
		MemberID:      &id,
		MaxWaitMillis: int32(maxWait.Milliseconds()),
		MinBytes:      1,
		MaxBytes:      50 << 20,
		MaxRecords:    500,
	}}
}

// limit makes the member ask for exactly that many records.
func (m *member) limit(records int32) *member {
	m.next.MaxRecords = records
	m.next.ShareAcquireMode = 1
	return m
}

var ackTypes = []string{"gap", "accept", "release", "reject", "renew", "unknown"}

var (
	partitionsClause = regexp.MustCompile(`^(forget )?partitions?((?: \d+)+)$`)
	ackClause        = regexp.MustCompile(`^partition (\d+): (?:([a-z,]+) )?offsets? (\d+(?:-\d+)?)$`)
)

// parseAck gives a name that is not in ackTypes the type -1.
func parseAck(types, offsets string) (b kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch) {
	if n, _ := fmt.Sscanf(offsets, "%d-%d", &b.FirstOffset, &b.LastOffset); n == 1 {
		b.LastOffset = b.FirstOffset
	}
	for name := range strings.FieldsFuncSeq(types, func(r rune) bool { return r == ',' }) {
		b.AcknowledgeTypes = append(b.AcknowledgeTypes, int8(slices.Index(ackTypes, name)))
	}
	return b
}

func parsePartition(number string) kmsg.ShareFetchRequestTopicPartition {
	index, _ := strconv.Atoi(number)
	return kmsg.ShareFetchRequestTopicPartition{Partition: int32(index)}
}

func (m *member) fetchRequest(clauses string) *kmsg.ShareFetchRequest {
	req := m.next
	m.next.ShareSessionEpoch++

	named := kmsg.ShareFetchRequestTopic{TopicID: m.topic}
	forgotten := kmsg.ShareFetchRequestForgottenTopicsData{TopicID: m.topic}
	for clause := range strings.FieldsFuncSeq(clauses, func(r rune) bool { return r == ';' }) {
		clause = strings.TrimSpace(clause)
		if match := ackClause.FindStringSubmatch(clause); match != nil {
			p := parsePartition(match[1])
			p.AcknowledgementBatches = append(p.AcknowledgementBatches, parseAck(match[2], match[3]))
			named.Partitions = append(named.Partitions, p)
			continue
		}

		match := partitionsClause.FindStringSubmatch(clause)
		if match == nil {
			panic("invalid clause in a test's request: " + clause)
		}
		forget := match[1] != ""
		for number := range strings.FieldsSeq(match[2]) {
			if p := parsePartition(number); forget {
				forgotten.Partitions = append(forgotten.Partitions, p.Partition)
			} else {
				named.Partitions = append(named.Partitions, p)
			}
		}
	}

	req.Topics = append(req.Topics, named)
	req.ForgottenTopicsData = append(req.ForgottenTopicsData, forgotten)
	return &req
}

func (m *member) ackRequest(clauses string) *kmsg.ShareAcknowledgeRequest {
	from := m.fetchRequest(clauses)
	topic := kmsg.ShareAcknowledgeRequestTopic{TopicID: m.topic}
	for _, p := range from.Topics[0].Partitions {
		to := kmsg.ShareAcknowledgeRequestTopicPartition{Partition: p.Partition}
		for _, b := range p.AcknowledgementBatches {
			to.AcknowledgementBatches = append(to.AcknowledgementBatches, kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch(b))
		}
		topic.Partitions = append(topic.Partitions, to)
	}

	return &kmsg.ShareAcknowledgeRequest{
		Version:           from.Version,
		GroupID:           from.GroupID,
		MemberID:          from.MemberID,
		ShareSessionEpoch: from.ShareSessionEpoch,
		IsRenewAck:        from.IsRenewAck,
		Topics:            []kmsg.ShareAcknowledgeRequestTopic{topic},
	}
}

// ask sends a request, and formats its response.
func (m *member) ask(req kmsg.Request) string {
	m.T.Helper()
	m.Send(req)
	return m.receive()
}

func (m *member) receive() string {
	m.T.Helper()
	began := time.Now()
	resp := m.Receive()
	m.took = time.Since(began)
	return format(m.T, resp)
}

func (m *member) fetch(clauses, want string) {
	m.T.Helper()
	if got := m.ask(m.fetchRequest(clauses)); got != want {
		m.T.Errorf("ShareFetch %q = %q, want %q", clauses, got, want)
	}
}

func (m *member) ack(clauses, want string) {
	m.T.Helper()
	if got := m.ask(m.ackRequest(clauses)); got != want {
		m.T.Errorf("ShareAcknowledge %q = %q, want %q", clauses, got, want)
	}
}

func (m *member) wantResponse(want string) {
	m.T.Helper()
	if got := m.receive(); got != want {
		m.T.Errorf("response = %q, want %q", got, want)
	}
}

func (m *member) wantTook(want time.Duration) {
	m.T.Helper()
	if m.took != want {
		m.T.Errorf("the request took %v, want %v", m.took, want)
	}
}

func format(t testing.TB, resp kmsg.Response) string {
	t.Helper()
	var code int16
	var rows []string
	addRow := func(index int32, parts []string) {
		if len(parts) > 0 {
			rows = append(rows, fmt.Sprintf("partition %d: %s", index, strings.Join(parts, ", ")))
		}
	}

	switch resp := resp.(type) {
	case *kmsg.ShareFetchResponse:
		code = resp.ErrorCode
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				addRow(p.Partition, slices.Concat(formatCode("acknowledgment error ", p.AcknowledgeErrorCode), formatCode("", p.ErrorCode), formatAcquired(t, p)))
			}
		}
	case *kmsg.ShareAcknowledgeResponse:
		code = resp.ErrorCode
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				addRow(p.Partition, formatCode("", p.ErrorCode))
			}
		}
	}
	return strings.Join(append(formatCode("", code), rows...), "; ")
}

func formatCode(prefix string, code int16) []string {
	switch errcode.Code(code) {
	case errcode.None:
		return nil
	case errcode.NotLeaderOrFollower:
		return []string{prefix + "NOT_LEADER"}
	}
	return []string{prefix + errcode.Code(code).Name()}
}

func formatDelivery(first, last int64, attempt int) string {
	if first == last {
		return fmt.Sprintf("offset %d (attempt %d)", first, attempt)
	}
	return fmt.Sprintf("offsets %d-%d (attempt %d)", first, last, attempt)
}

// formatAcquired also checks that the response has exactly the batches of the acquired records.
func formatAcquired(t testing.TB, p kmsg.ShareFetchResponseTopicPartition) (parts []string) {
	t.Helper()
	var missing int64
	for _, a := range p.AcquiredRecords {
		parts = append(parts, formatDelivery(a.FirstOffset, a.LastOffset, int(a.DeliveryCount)))
		missing += a.LastOffset - a.FirstOffset + 1
	}

	for rest := p.Records; len(rest) > 0; {
		h, _ := batch.ParseHeader(rest)
		if _, err := batch.CheckCompacted(rest[:h.Size]); err != nil {
			t.Errorf("batch at offset %d: %v", h.BaseOffset, err)
		}
		rest = rest[h.Size:]

		var held int64
		for _, a := range p.AcquiredRecords {
			held += max(min(a.LastOffset, int64(h.LastOffset()))-max(a.FirstOffset, int64(h.BaseOffset))+1, 0)
		}
		if held == 0 {
			t.Errorf("the batch at offset %d has none of the acquired records %v", h.BaseOffset, parts)
		}
		missing -= held
	}
	if missing != 0 {
		t.Errorf("%d of the acquired records %v are in no batch", missing, parts)
	}
	return parts
}
