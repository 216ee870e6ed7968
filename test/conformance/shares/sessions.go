package main

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"
)

// quietWait is how long a fetch waits that must get no records.
const quietWait = 200 * time.Millisecond

// ackTypes has the types of acknowledgment at their numbers. The last does not exist.
var ackTypes = []string{"gap", "accept", "release", "reject", "renew", "invalid"}

// parseAcks parses a list of TYPE[+TYPE...]:FIRST[-LAST].
func parseAcks(list string) (batches []kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch) {
	for _, item := range items(list) {
		names, offsets, _ := strings.Cut(item, ":")
		from, to, _ := strings.Cut(offsets, "-")
		b := kmsg.ShareAcknowledgeRequestTopicPartitionAcknowledgementBatch{FirstOffset: number(from), LastOffset: number(cmp.Or(to, from))}
		for name := range strings.FieldsFuncSeq(names, func(r rune) bool { return r == '+' }) {
			b.AcknowledgeTypes = append(b.AcknowledgeTypes, int8(slices.Index(ackTypes, name)))
		}
		batches = append(batches, b)
	}
	return batches
}

// sessionEpoch returns the epoch for a request.
func (p *player) sessionEpoch(a arguments) int32 {
	return int32(a.Number("epoch", int64(p.member.sessionEpoch)))
}

// advanceSession follows the response to a request with an epoch.
func (p *player) advanceSession(epoch int32, code int16) {
	if code == 0 {
		p.member.sessionEpoch = epoch + 1
	}
}

// fetchWait returns the longest wait of a fetch. Records end it, so it can be long if some are due.
func (p *player) fetchWait() time.Duration {
	switch {
	case p.want == unknown:
		return settleTime
	case strings.Contains(p.want, " got "):
		return stepTimeout
	}
	return quietWait
}

func (p *player) fetchRequest(a arguments) *kmsg.ShareFetchRequest {
	req := &kmsg.ShareFetchRequest{
		GroupID:           new(p.group(a)),
		MemberID:          new(p.memberID(a)),
		ShareSessionEpoch: p.sessionEpoch(a),
		IsRenewAck:        a.Has("renewing"),
		ShareAcquireMode:  int8(a.Number("mode", 0)),
	}
	if !a.Has("no-records") {
		req.MaxWaitMillis = int32(p.fetchWait().Milliseconds())
		req.MinBytes = 1
		req.MaxBytes = int32(a.Number("bytes", 1<<20))
		req.MaxRecords = int32(a.Number("max", 500))
		req.BatchSize = req.MaxRecords
	}

	var acks []kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch
	for _, b := range parseAcks(a["acks"]) {
		acks = append(acks, kmsg.ShareFetchRequestTopicPartitionAcknowledgementBatch(b))
	}
	partitions := a["in"]
	if !a.Has("in") && (req.ShareSessionEpoch == 0 || acks != nil) {
		partitions = "t/0"
	}
	for _, item := range items(partitions) {
		topic, index := p.partition(item)
		if len(req.Topics) == 0 || req.Topics[len(req.Topics)-1].TopicID != topic.ID {
			req.Topics = append(req.Topics, kmsg.ShareFetchRequestTopic{TopicID: topic.ID})
		}
		last := &req.Topics[len(req.Topics)-1]
		last.Partitions = append(last.Partitions, kmsg.ShareFetchRequestTopicPartition{Partition: index, AcknowledgementBatches: acks})
	}

	for _, item := range items(a["forget"]) {
		topic, index := p.partition(item)
		req.ForgottenTopicsData = append(req.ForgottenTopicsData, kmsg.ShareFetchRequestForgottenTopicsData{TopicID: topic.ID, Partitions: []int32{index}})
	}
	return req
}

// fetch repeats an empty fetch once with the flag "twice".
func (p *player) fetch(a arguments) string {
	outcome := p.fetchOnce(a)
	if outcome == sorted(nil) && a.Has("twice") {
		return p.fetchOnce(a)
	}
	return outcome
}

// fetchOnce leaves out the partitions without records or errors, unless it has acknowledged in them.
// Clients need only those entries.
func (p *player) fetchOnce(a arguments) string {
	req := p.fetchRequest(a)
	resp := ask[*kmsg.ShareFetchResponse](p, a.Number("version", 2), req)
	p.advanceSession(req.ShareSessionEpoch, resp.ErrorCode)

	var entries []string
	for _, t := range resp.Topics {
		for _, row := range t.Partitions {
			entry := outcomeOf(row.ErrorCode, formatAcquired(row))
			if a.Has("acks") || row.AcknowledgeErrorCode != 0 {
				entry = strings.TrimSpace("ack " + outcomeOf(row.AcknowledgeErrorCode, "ok") + " " + entry)
			}
			if entry != "" {
				entries = append(entries, fmt.Sprintf("%s/%d %s", p.alias("", t.TopicID), row.Partition, entry))
			}
		}
	}
	return outcomeOf(resp.ErrorCode, sorted(entries)+formatLock(a, resp.AcquisitionLockTimeoutMillis))
}

// formatAcquired returns the acquired offsets with their delivery counts, and the base offsets of
// the batches. It merges adjacent ranges, whose division is up to the broker.
func formatAcquired(row kmsg.ShareFetchResponseTopicPartition) string {
	var merged []kmsg.ShareFetchResponseTopicPartitionAcquiredRecord
	for _, r := range row.AcquiredRecords {
		if last := len(merged) - 1; last >= 0 && merged[last].LastOffset+1 == r.FirstOffset && merged[last].DeliveryCount == r.DeliveryCount {
			merged[last].LastOffset = r.LastOffset
		} else {
			merged = append(merged, r)
		}
	}
	if len(merged) == 0 && len(row.Records) == 0 {
		return ""
	}

	text := "got"
	for _, r := range merged {
		text += fmt.Sprintf(" %d-%d#%d", r.FirstOffset, r.LastOffset, r.DeliveryCount)
	}
	text += " in"
	for _, b := range readBatches(row.Records) {
		text += fmt.Sprint(" ", b.FirstOffset)
	}
	return text
}

func formatLock(a arguments, millis int32) string {
	if !a.Has("show-lock") {
		return ""
	}
	return fmt.Sprint(" lock ", millis)
}

// readBatches returns the complete batches of a response.
func readBatches(records []byte) (batches []kmsg.RecordBatch) {
	for {
		var b kmsg.RecordBatch
		if b.ReadFrom(records) != nil {
			return batches
		}
		batches = append(batches, b)
		records = records[12+b.Length:] // the length counts neither itself nor the offset
	}
}

func (p *player) acknowledge(a arguments) string {
	req := &kmsg.ShareAcknowledgeRequest{
		GroupID:           new(p.group(a)),
		MemberID:          new(p.memberID(a)),
		ShareSessionEpoch: p.sessionEpoch(a),
		IsRenewAck:        a.Has("renewing"),
	}
	if a.Has("acks") {
		for _, item := range items(cmp.Or(a["in"], "t/0")) {
			topic, index := p.partition(item)
			partition := kmsg.ShareAcknowledgeRequestTopicPartition{Partition: index, AcknowledgementBatches: parseAcks(a["acks"])}
			if len(req.Topics) == 0 || req.Topics[len(req.Topics)-1].TopicID != topic.ID {
				req.Topics = append(req.Topics, kmsg.ShareAcknowledgeRequestTopic{TopicID: topic.ID})
			}
			last := &req.Topics[len(req.Topics)-1]
			last.Partitions = append(last.Partitions, partition)
		}
	}
	resp := ask[*kmsg.ShareAcknowledgeResponse](p, a.Number("version", 2), req)
	p.advanceSession(req.ShareSessionEpoch, resp.ErrorCode)

	var entries []string
	for _, t := range resp.Topics {
		for _, row := range t.Partitions {
			entries = append(entries, fmt.Sprintf("%s/%d %s", p.alias("", t.TopicID), row.Partition, outcomeOf(row.ErrorCode, "ok")))
		}
	}
	return outcomeOf(resp.ErrorCode, sorted(entries)+formatLock(a, resp.AcquisitionLockTimeoutMillis))
}
