package sharefetch_test

import (
	"fmt"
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

// member sends the requests of one share session for one topic.
//
// A request is given as words. "0" names partition 0, and "-0" forgets it. "0:3-5=accept"
// acknowledges its offsets 3 to 5, and "0:3-4=accept,reject" has a type for each.
//
// A response is formatted as its error, or as the partitions that have records or errors. In "0
// 3-5#2; 1 ack:INVALID_REQUEST", offsets 3 to 5 of partition 0 are delivered for the second time.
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

func parseAck(word string) (b kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch) {
	offsets, types, _ := strings.Cut(word, "=")
	if n, _ := fmt.Sscanf(offsets, "%d-%d", &b.FirstOffset, &b.LastOffset); n == 1 {
		b.LastOffset = b.FirstOffset
	}
	for name := range strings.FieldsFuncSeq(types, func(r rune) bool { return r == ',' }) {
		b.AcknowledgeTypes = append(b.AcknowledgeTypes, int8(slices.Index(ackTypes, name)))
	}
	return b
}

func (m *member) fetchRequest(words string) *kmsg.ShareFetchRequest {
	req := m.next
	m.next.ShareSessionEpoch++

	named := kmsg.ShareFetchRequestTopic{TopicID: m.topic}
	forgotten := kmsg.ShareFetchRequestForgottenTopicsData{TopicID: m.topic}
	for word := range strings.FieldsSeq(words) {
		number, ack, acknowledges := strings.Cut(strings.TrimPrefix(word, "-"), ":")
		index, _ := strconv.Atoi(number)
		p := kmsg.ShareFetchRequestTopicPartition{Partition: int32(index)}
		if acknowledges {
			p.AcknowledgementBatches = append(p.AcknowledgementBatches, parseAck(ack))
		}

		if word[0] == '-' {
			forgotten.Partitions = append(forgotten.Partitions, p.Partition)
		} else {
			named.Partitions = append(named.Partitions, p)
		}
	}

	req.Topics = append(req.Topics, named)
	req.ForgottenTopicsData = append(req.ForgottenTopicsData, forgotten)
	return &req
}

func (m *member) ackRequest(words string) *kmsg.ShareAcknowledgeRequest {
	from := m.fetchRequest(words)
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

func (m *member) fetch(words, want string) {
	m.T.Helper()
	if got := m.ask(m.fetchRequest(words)); got != want {
		m.T.Errorf("ShareFetch %q = %q, want %q", words, got, want)
	}
}

func (m *member) ack(words, want string) {
	m.T.Helper()
	if got := m.ask(m.ackRequest(words)); got != want {
		m.T.Errorf("ShareAcknowledge %q = %q, want %q", words, got, want)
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
	addRow := func(index int32, words []string) {
		if len(words) > 0 {
			rows = append(rows, fmt.Sprint(index, " ", strings.Join(words, " ")))
		}
	}

	switch resp := resp.(type) {
	case *kmsg.ShareFetchResponse:
		code = resp.ErrorCode
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				addRow(p.Partition, slices.Concat(codeWord("ack:", p.AcknowledgeErrorCode), codeWord("", p.ErrorCode), acquiredWords(t, p)))
			}
		}
	case *kmsg.ShareAcknowledgeResponse:
		code = resp.ErrorCode
		for _, topic := range resp.Topics {
			for _, p := range topic.Partitions {
				addRow(p.Partition, codeWord("", p.ErrorCode))
			}
		}
	}
	return strings.Join(append(codeWord("", code), rows...), "; ")
}

func codeWord(prefix string, code int16) []string {
	switch errcode.Code(code) {
	case errcode.None:
		return nil
	case errcode.NotLeaderOrFollower:
		return []string{prefix + "NOT_LEADER"}
	}
	return []string{prefix + errcode.Code(code).Name()}
}

// acquiredWords also checks that the response has exactly the batches of the acquired records.
func acquiredWords(t testing.TB, p kmsg.ShareFetchResponseTopicPartition) (words []string) {
	t.Helper()
	var missing int64
	for _, a := range p.AcquiredRecords {
		words = append(words, fmt.Sprintf("%d-%d#%d", a.FirstOffset, a.LastOffset, a.DeliveryCount))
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
			t.Errorf("the batch at offset %d has none of the acquired records %v", h.BaseOffset, words)
		}
		missing -= held
	}
	if missing != 0 {
		t.Errorf("%d of the acquired records %v are in no batch", missing, words)
	}
	return words
}
